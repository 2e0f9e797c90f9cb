"""Asks images what ``tuchanka.postgres.known`` has to know of them: as root, first one that has every version,

    .venv/bin/python -m tests.real.known /var/cache/tuchanka/images/{NAME,OTHER}/root

and then one with the suite's own version alone, whose older C library has fewer locales. They stay as they were.
"""

import json
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any

FILE = Path(__file__).parents[2] / "src/tuchanka/postgres/known.json"
# A server of its own, which is gone afterwards. Its own word says which values it takes: pg_settings shows neither
# every word of an enumeration nor what this build refuses, and ALTER SYSTEM tries a value without using it.
SERVER = r"""
set -eu
folder=$(mktemp -d)
chown postgres "$folder"
cd "$folder"
as() {
    setpriv --reuid=postgres --regid=postgres --clear-groups env -i LC_ALL=C.UTF-8 PGHOST="$folder" \
        PATH="/usr/lib/postgresql/VERSION/bin:/usr/bin:/bin" "$@"
}
as initdb -D data -A trust --no-sync > /dev/null
as pg_ctl -D data -w -s -l log start -o "-c listen_addresses= -c unix_socket_directories=$folder \
    -c shared_preload_libraries=pg_cron,pg_stat_statements,pgaudit"
as psql -qAtX postgres 2> refusals << 'SQL'
create temp table word (value) as
    values ('on'), ('off'), ('true'), ('false'), ('yes'), ('no'), ('1'), ('0'), ('debug');
create temp table refused (name text, value text);
select format(E'alter system set %s = %L;\n\\if :ERROR\ninsert into refused values (%L, %L);\n\\endif',
              name, value, name, value)
from (select name, value from pg_settings, word
      where vartype = 'enum' and value <> all (enumvals) or vartype = 'bool' and value in ('on', 'off')
      union select name, setting from pg_settings where context <> 'internal') tried \g tries.sql
\i tries.sql
select case when context = 'internal' or name <> 'allow_alter_system'
    and exists (select from refused r where r.name = s.name and r.value = setting)
 then json_build_object('name', lower(name), 'kind', 'fixed')
 else json_strip_nulls(json_build_object(
    'name', lower(name), 'kind', vartype, 'unit', unit, 'least', min_val::float8, 'most', max_val::float8,
    'words', (select json_agg(value order by number)
              from unnest(coalesce(enumvals, '{}') || array(select value from word)) with ordinality t (value, number)
              where (vartype = 'enum' or value in ('on', 'off') and vartype = 'bool')
                and not (number > coalesce(cardinality(enumvals), 0) and value = any (coalesce(enumvals, '{}')))
                and not exists (select from refused r where r.name = s.name and r.value = t.value)))) end
from pg_settings s order by lower(name);
SQL
as pg_ctl -D data -w -s -m immediate stop
cd /
rm -r "$folder"
"""
ZONES = "cd /usr/share/zoneinfo && find [A-Z]* -type f -o -type l | sort"
OLD_ZONES = "awk '$1 == \"L\" { print $3, $2 }' /usr/share/zoneinfo/tzdata.zi"
LOCALES = "awk '$2 == \"UTF-8\" { print $1 }' /usr/share/i18n/SUPPORTED"
LAYER = """
mount -t tmpfs tmpfs "$0"
mkdir "$0/new" "$0/work" "$0/root"
mount -t overlay -o "lowerdir=$1,upperdir=$0/new,workdir=$0/work" overlay "$0/root"
mount --rbind /dev "$0/root/dev"
exec chroot "$0/root" sh -c "$2"
"""
Run = Callable[[str], str]


def parameters(run: Run, version: int) -> list[dict[str, Any]]:
    return [json.loads(line) for line in run(SERVER.replace("VERSION", str(version))).splitlines()]


def time_zones(run: Run) -> list[str]:
    return [name for name in run(ZONES).split() if "." not in name]


def old_time_zones(run: Run) -> dict[str, str]:
    """Names that only the package tzdata-legacy has, each with the one of today."""
    there = set(time_zones(run))
    links = dict(line.split() for line in run(OLD_ZONES).splitlines())
    return {old: new for old, new in sorted(links.items()) if old not in there and new in there}


def locales(run: Run) -> list[str]:
    """Those that can be made in UTF-8, without its name."""
    return sorted({name.replace(".UTF-8", "") for name in run(LOCALES).split()})


def together(of_versions: Mapping[int, Iterable[dict[str, Any]]]) -> list[dict[str, Any]]:
    """Every parameter once for all versions in which it is the same."""
    found: dict[str, dict[str, Any]] = {}
    for version, rows in of_versions.items():
        for row in rows:
            found.setdefault(json.dumps(row), {**row, "versions": []})["versions"].append(version)
    return sorted(found.values(), key=lambda one: (one["name"], one["versions"]))


def text(run: Run, *others: Run) -> str:
    """What the file holds; a locale is known where every image has it."""
    versions = sorted(map(int, run("ls /usr/lib/postgresql").split()))
    rows = together({version: parameters(run, version) for version in versions})
    lines = ",\n  ".join(json.dumps(row) for row in rows)
    rest = {
        "time_zones": time_zones(run),
        "old_time_zones": old_time_zones(run),
        "locales": sorted(set(locales(run)).intersection(*map(locales, others))),
    }
    others = "".join(f',\n "{key}": {json.dumps(value)}' for key, value in rest.items())
    return f'{{\n "parameters": [\n  {lines}\n ]{others}\n}}\n'


def in_image(root: str) -> Run:
    """Run scripts in the image, above which a layer in memory takes what they write."""

    def run(script: str) -> str:
        with tempfile.TemporaryDirectory() as folder:
            argv = ["unshare", "--mount", "--", "sh", "-ec", LAYER, folder, root, script]
            return subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True).stdout

    return run


if __name__ == "__main__":
    FILE.write_text(text(*map(in_image, sys.argv[1:])), encoding="utf-8")
