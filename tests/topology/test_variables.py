"""Each secret that a topology names by a file can come from an environment variable, and goes nowhere else."""

import ast
import base64
import re
import subprocess
from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path

import pytest

import tuchanka
from tests.refusals import raises_code
from tuchanka.api.call import Call
from tuchanka.api.checking import refuse_errors
from tuchanka.api.opening import load_topology
from tuchanka.base import child_environment
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.machines import programs
from tuchanka.manage.databases.passwords import ensure_password, read_passwords
from tuchanka.manage.install import own_files
from tuchanka.measure.application.environment import environment_for
from tuchanka.topology import variables
from tuchanka.topology.key import key_of
from tuchanka.topology.load import parse
from tuchanka.topology.model import TABLES

NO_SECRETS = {"Ssh.config", "FoundCluster.files", "Requirements.files"}
"""The keys that name only files."""
TEXT = """
name = "prod"
provider = "servers"
network.subnet = "10.0.0.0/24"
witness = { name = "qw", address = "10.0.0.13", site = "c" }
notify.url_file = "$Notify_url_file"
[notify.receivers.pager]
url_file = "$Receiver_url_file"
secret_file = "$Receiver_secret_file"
body = "${secret}"
[archive]
endpoint = "s3.example.com"
bucket = "first"
key_file = "$Archive_key_file"
ca_file = "$Archive_ca_file"
passphrase_file = "$Archive_passphrase_file"
[archive.second]
endpoint = "s3.example.org"
bucket = "second"
key_file = "$SecondRepository_key_file"
ca_file = "$SecondRepository_ca_file"
passphrase_file = "$SecondRepository_passphrase_file"
[accounts.directory]
host = "ldap.example.com"
base = "dc=example,dc=com"
login = "uid={},dc=example,dc=com"
reader = "cn=reader,dc=example,dc=com"
password_file = "$Directory_password_file"
ca_file = "$Directory_ca_file"
[accounts.kerberos]
realm = "EXAMPLE.COM"
kdcs = ["10.0.0.5"]
keytab_file = "$Realm_keytab_file"
[clusters.prod]
nodes.pg1 = { address = "10.0.0.11", site = "a" }
nodes.pg2 = { address = "10.0.0.12", site = "b" }
fencing.levels = ["device", "watchdog"]
fencing.devices.pg1 = { agent = "fence_ipmilan", password_file = "$FencingDevice_password_file" }
[clusters.prod.instances.shop]
primary_vip = "10.0.0.101"
roles.app.password_file = "$Role_password_file"
proxy.machines = ["pg1"]
proxy.certificate_file = "$Proxy_certificate_file"
proxy.key_file = "$Proxy_key_file"
proxy.ca_file = "$Proxy_ca_file"
"""
TOPOLOGY = parse(TEXT, "my.toml")
NAMES = re.findall(r'"\$(\w+)"', TEXT)
KEYTAB = own_files.KEYTAB_BEGINS + bytes(8)


@pytest.fixture(autouse=True)
def forget_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(child_environment, "_WITHHELD", set())


@pytest.fixture(scope="module")
def contents() -> dict[str, str]:
    """The end of a key's name → a valid content."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout -"
    pem = subprocess.run(request.split(), capture_output=True, text=True, check=True).stdout
    key, certificate = (block[0] for block in own_files.PEM.finditer(pem))
    of_tls = {"Proxy_key_file": key, "ca_file": certificate, "certificate_file": certificate}
    others = {"url_file": "https://example.com/hook", "keytab_file": base64.encodebytes(KEYTAB).decode()}
    return of_tls | others | {"key_file": "access\nsecret", "file": "it's! $ecret\n"}


@pytest.fixture
def exported(monkeypatch: pytest.MonkeyPatch, contents: dict[str, str]) -> None:
    for name in NAMES:
        monkeypatch.setenv(name, next(text for end, text in contents.items() if name.endswith(end)))


def test_every_key_that_names_a_file_takes_a_variable_and_has_a_reader():
    keys = {
        f"{table.__name__}.{field.name}": key.value
        for table in TABLES
        for field in fields(table)
        if (key := key_of(field)) and (key.value.startswith("File") or field.name.endswith("_file"))
    }
    assert {name for name, value in keys.items() if value != "FileOrVariable"} == NO_SECRETS
    expected = {f"${name.replace('.', '_')}" for name in keys.keys() - NO_SECRETS}
    assert {*variables.list_variables(TOPOLOGY)} == expected
    assert {source for _, source, _ in own_files.named_files(TOPOLOGY)} == expected


@pytest.mark.usefixtures("exported")
def test_a_variable_has_what_its_file_would_have():
    assert own_files.findings(TOPOLOGY) == ()
    assert own_files.keys_in(Path(TOPOLOGY.archive.key_file)) == ("access", "secret")
    assert own_files.keytab_in(Path(TOPOLOGY.accounts.realm.keytab_file)) == KEYTAB
    assert read_passwords(TOPOLOGY.clusters[0].instances[0]) == {"app": "it's! $ecret"}
    assert "$ecret" not in repr(TOPOLOGY)


@pytest.mark.usefixtures("exported")
@pytest.mark.parametrize("name", NAMES)
def test_an_error_names_the_variable_and_never_its_value(monkeypatch: pytest.MonkeyPatch, name: str):
    monkeypatch.setenv(name, "do not\nshow\nthis")
    with pytest.raises(InputError) as refusal:
        own_files.must_have_own_files(TOPOLOGY)
    assert (refusal.value.where, "show" in str(refusal.value)) == (f"${name}", False)
    monkeypatch.setenv(name, " \n")
    with raises_code(InputError, "variable-unset", name):
        own_files.must_have_own_files(TOPOLOGY)
    monkeypatch.delenv(name)
    with raises_code(InputError, "variable-unset", name):
        refuse_errors(Call(), TOPOLOGY, existing=False)
    assert {problem.severity for problem in own_files.findings(TOPOLOGY)} == {"warning"}
    assert own_files.missing_files(TOPOLOGY) == set()


def test_no_password_is_generated_for_a_variable(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SUDO_USER", "ann")
    with raises_code(InputError, "variable-unset", "sudo -E"):
        ensure_password(TOPOLOGY.clusters[0].instances[0].roles[0])
    assert [*tmp_path.iterdir()] == []


@pytest.mark.parametrize("line", ['ssh.config = "$CONFIG"', 'notify.url_file = "$HOME/url"', 'notify.url_file = "$"'])
def test_a_variable_is_no_part_of_a_path(line: str):
    with pytest.raises(TopologyError, match="valid file name"):
        parse(TEXT.replace('notify.url_file = "$Notify_url_file"', line), "my.toml")


@pytest.mark.usefixtures("exported")
def test_no_child_process_gets_the_variables(tmp_path: Path):
    (file := tmp_path / "my.toml").write_text(TEXT)
    assert "Role_password_file" in programs.run_now(["printenv"], seconds=60).stdout
    load_topology(Call(topology=file, command="check"))
    assert "_file=" not in programs.run_now(["printenv"], seconds=60).stdout
    assert environment_for("host=shop").keys().isdisjoint(NAMES)


SPAWNS = re.compile(r"subprocess\.(run|Popen|call|check_\w+)|.*subprocess_exec|os\.(execvp?|posix_spawnp?|system)")
WITHOUT_TOPOLOGY = (
    *("node/", "services/", "cluster/monitoring/", "stacks/pacemaker/", "trials/faults/inside/"),  # on the machines
    *("machines/providers/bmc/daemon.py", "machines/providers/nspawn/supervisor.py"),  # children themselves
    *("machines/unframe.py", "measure/application/supervisor.py", "trials/pair/"),
    "ui/cli/context.py",  # becomes the same command under sudo, whose rules decide
)


def find_inheriting_calls(source: str) -> Iterator[int]:
    """Yield the lines that start a process with this process's whole environment."""
    for call in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call)):
        if SPAWNS.fullmatch(ast.unparse(call.func)):
            environment = [ast.unparse(keyword.value) for keyword in call.keywords if keyword.arg == "env"]
            if not environment or "os.environ" in environment[0]:
                yield call.lineno


def test_no_code_passes_the_whole_environment_on():
    root = Path(tuchanka.__file__).parent
    sources = {str(file.relative_to(root)): file.read_text() for file in root.rglob("*.py")}
    assert not [
        f"{name}:{line}"
        for name, source in sources.items()
        if not name.startswith(WITHOUT_TOPOLOGY) and re.search(r"subprocess|os\.(exec|posix|system)", source)
        for line in find_inheriting_calls(source)
    ]
