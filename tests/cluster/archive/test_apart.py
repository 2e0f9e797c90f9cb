"""What keeps a copy to itself, as far as it is text; tests/real/test_copies.py sees it at work."""

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.archive import apart

ASIDE = InstancePaths(17, "krogan2.aside")
LOG = """\
LOG:  redo starts at 0/2000028
FATAL:  could not set permissions on directory "/mnt/fast disk": Read-only file system
CONTEXT:  WAL redo at 0/3000060 for Tablespace/CREATE: 16443 "/mnt/fast disk"
LOG:  startup process (PID 7) exited with exit code 1
"""


def test_a_replay_that_ends_at_a_tablespace_names_its_location():
    assert apart.unknown_tablespace(LOG) == "/mnt/fast disk"
    assert apart.replay(ASIDE, ["/mnt/fast disk"])[-1] == "/mnt/fast disk"
    assert apart.unknown_tablespace("FATAL:  could not open file\n") == ""


def test_a_client_that_is_refused_meanwhile_hides_nothing():
    log = f"{LOG}FATAL:  the database system is not accepting connections\nDETAIL:  Hot standby mode is disabled.\n"
    assert apart.unknown_tablespace(log) == "/mnt/fast disk"


def test_a_copy_has_no_workers_whatever_alter_system_said():
    conf = apart.conf(InstancePaths(17, "krogan2"), ASIDE, 5499)
    lines = conf.splitlines()
    altered = lines.index("include_if_exists '/etc/postgresql/17/krogan2.aside/altered.conf'")
    assert lines.index("max_worker_processes = '0'") > altered
    assert "event_triggers = 'off'" in lines
    assert "event_triggers" not in apart.conf(InstancePaths(15, "k"), InstancePaths(15, "k.aside"), 5499)


def test_a_copy_that_serves_opens_no_connection_and_writes_to_its_own_folders():
    held = apart.unit_properties(ASIDE)
    assert (held["SystemCallFilter"], held["ProtectSystem"]) == ("~connect", "strict")
    assert held["ReadWritePaths"].split()[:2] == [ASIDE.data, f"{ASIDE.data}.tablespaces"]
