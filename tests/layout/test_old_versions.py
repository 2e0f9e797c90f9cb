"""Only the migrations know old versions of tuchanka, and only the store opens the records of a state folder."""

import re
from collections.abc import Iterable

from tests.imports import imports
from tests.layout.test_packages import SOURCE

TEXTS = {
    str(file.relative_to(SOURCE)): file.read_text(encoding="utf-8")
    for suffix in ("py", "pl", "sh", "j2")
    for file in sorted(SOURCE.rglob(f"*.{suffix}"))
}
KEEPERS = ("migrations/", "cluster/state_store/")
ABOUT_OTHER_PROGRAMS = (
    *("cluster/archive/backup.py", "machines/systems/releases.py", "node/pair/commits.py"),
    *("manage/moves/definitions.py", "manage/moves/global_objects.py"),
    *("node/archive/expiry.py", "node/archive/sources.py", "postgres/dependencies.pl", "postgres/pg_upgrade.py"),
)
"""These files speak of older versions of PostgreSQL, of an extension, of pgBackRest or of Patroni."""
ABOUT_UNKNOWN_WRITERS = ("cluster/deployment/revision.py", "measure/session/words.py")
"""Their messages say who may have written something that has no signature."""
APPLY = ("manage/apply/", "manage/adopt/apply.py", "stacks/pacemaker/timing/between.py")
IMPORTERS = {
    "folder": ("api/opening.py",),
    "local_copy": ("api/opening.py",),
    "history": ("trials/campaign/history.py",),
    # A move finds the old shapes inside its databases.
    "moves": ("manage/moves/",),
    "topology": ("trials/campaign/history.py", "api/download.py", "api/unapplied_defaults.py"),
    "changed_defaults": ("manage/apply/", "api/unapplied_defaults.py"),
    # Opening refuses older nodes, and the start of a cluster that is down can't wait for ``apply``.
    "servers.older_nodes": (*APPLY, "api/opening.py", "api/operating.py", "manage/operations/"),
    # An upgrade of PostgreSQL writes settings that the previous release's programs have to read.
    "servers": (*APPLY, "manage/upgrade/new_version.py"),
}
"""A module or folder of the migrations → the files that may import it; the first match counts."""


def search(pattern: str, *, outside: Iterable[str], inside: str = "") -> list[str]:
    """Return each line of the source that matches, with its file."""
    return [
        f"{name}: {line.strip()}"
        for name, text in TEXTS.items()
        if name.startswith(inside) and not name.startswith(tuple(outside)) and re.search(pattern, text)
        for line in text.splitlines()
        if re.search(pattern, line)
    ]


def test_no_other_code_names_a_version_or_a_revision():
    version = r"(?<![\d.])(?<!pcs )0\.[1-9]\d?\.\d(?!\.?\d)|\b[Rr]evision (?!1\b)\d"
    assert search(version, outside=KEEPERS) == []


def test_no_other_code_allows_for_an_earlier_version():
    """Node programs may allow for "the previous release", and ``apply`` compares what any version has installed."""
    words = r"(?i)\b(earlier|older|early) (version|release|build|tuchanka)|\bold(er)? labs?\b"
    assert search(words, outside=(*KEEPERS, *APPLY, *ABOUT_OTHER_PROGRAMS, *ABOUT_UNKNOWN_WRITERS)) == []


def test_only_opening_apply_and_the_readers_of_runs_import_the_migrations():
    wrong = []
    for file in (name for name in TEXTS if name.endswith(".py") and not name.startswith("migrations/")):
        names = imports(TEXTS[file]) if "migrations" in TEXTS[file] else ()
        for imported in (f"{module}.{name}." for module, name in names):
            allowed = (files for part, files in IMPORTERS.items() if f".migrations.{part}." in imported)
            if imported.startswith("tuchanka.migrations.") and not file.startswith(next(allowed, ())):
                wrong.append(f"{file} imports {imported}")
    assert wrong == []


def test_no_other_code_makes_a_path_in_a_state_folder():
    """The caches ``cibs`` and ``packages`` are no records, and the local copy is moved to the nodes unread."""
    in_folder = r'\b_?(deployment|lab|servers|folder)\.path( / (?!"(cibs|packages)")|\.(r?glob|iterdir|joinpath)\()'
    owners = ("cluster/deployment/folder.py", "cluster/deployment/state_copy.py")
    assert search(in_folder, outside=(*KEEPERS, *owners)) == []


def test_no_other_code_opens_the_file_of_a_record():
    assert search(r"\.(topology_file|stages_file|marker)\.(read_|write_|open)", outside=KEEPERS) == []


def test_a_deployment_writes_only_keys_and_certificates_by_itself():
    """Other programs read those files, so they keep their formats."""
    owners = [f"cluster/deployment/{name}.py" for name in ("secrets", "authorities", "state_copy")]
    for package in ("cluster/deployment/", "manage/procedure/"):
        assert search(r"write_atomically|\.write_(text|bytes)\(|json\.load", inside=package, outside=owners) == []
