"""What Patroni's clusters have on their machines."""

from tests.stacks.patroni.clusters import VIP, changed, example
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.machines.systems.debian import PATRONI
from tuchanka.machines.systems.debian_image import added_packages, recipe
from tuchanka.manage.lint.topology import lint
from tuchanka.services.node_package import render_package
from tuchanka.stacks.patroni.render import WATCHDOG_UNIT, secret_files
from tuchanka.topology.load import load

YML = "/etc/patroni/17-krogan2.yml"


def test_nothing_of_pacemaker_or_its_helpers_is_on_the_machines() -> None:
    for machine in example().machines:
        files = machine_files(example(), machine.name).keys() - render_package().keys()  # which every stack shares
        assert not [
            path
            for path in files
            if any(word in path for word in ("corosync", "sbd", "ocf", "/lib/tuchanka/restore"))
        ]


def test_every_node_knows_all_members_of_etcd() -> None:
    for node in ("tuchanka2a", "tuchanka2b"):
        files = machine_files(example(), node)
        for address in ("192.168.98.11", "192.168.98.12", "192.168.98.251"):
            assert f"- {address}:2379" in files[YML].content
            assert f"https://{address}:2380" in files["/etc/default/etcd"].content
        assert f'VIP_TRIGGER_VALUE="{node}"' in files["/etc/patroni/17-krogan2.vip"].content
    assert YML not in machine_files(example(), "witness")


def test_what_patroni_alone_may_set_goes_through_etcd() -> None:
    topology = changed((VIP, f'{VIP}\nsettings = {{ max_connections = 300, work_mem = "8MB" }}\nsynchronous = {{}}'))
    files = machine_files(topology, "tuchanka2a")
    assert 'max_connections: "300"' in files[YML].content
    assert "work_mem" not in files[YML].content
    assert "synchronous_mode: true" in files[YML].content
    conf = files["/etc/postgresql/17/krogan2/postgresql.conf"].content
    assert "work_mem = '8MB'" in conf
    assert "synchronous_standby_names = ''" in conf
    assert "primary_conninfo" not in conf


def test_an_archive_is_as_with_pacemaker() -> None:
    store = (
        '[services.depot]\naddress = "192.168.98.250"\nsite = "dc3"\nruns = ["store"]\n[archive]\nstore = "depot"\n'
    )
    topology = changed(("[clusters.tuchanka2]\n", f"{store}\n[clusters.tuchanka2]\n"))
    assert not [one for one in lint(topology) if one.severity == "error"]
    files = machine_files(topology, "tuchanka2a")
    conf = files["/etc/postgresql/17/krogan2/postgresql.conf"].content
    assert "archive_command" in conf
    assert "restore_command" in conf
    assert "FETCH_TIMEOUT_S=5" in files["/etc/tuchanka/archive.conf"].content


def test_passwords_are_in_a_file_for_root_alone() -> None:
    secrets = {"patroni_rewind": "one", "patroni_api": "two"}
    (file,) = secret_files("three", secrets).values()
    assert file.mode == 0o600
    assert all(word in file.content for word in ("one", "two", "three"))
    assert not any("PASSWORD=" in file.content for file in machine_files(example(), "tuchanka2a").values())


def test_only_labs_with_patroni_have_its_packages() -> None:
    assert added_packages(example()) == (*added_packages(load(None)), *PATRONI.image)
    plain, more = recipe((17,)), recipe((17,), PATRONI.image)
    assert not any("etcd" in command for command in plain.after)
    assert any("etcd.service" in command for command in more.after)


def test_the_vip_follows_patroni_itself_where_a_watchdog_ends_one_that_hangs() -> None:
    vip = "/etc/patroni/17-krogan2.vip"
    assert 'VIP_TRIGGER_VALUE="tuchanka2a"' in machine_files(example(), "tuchanka2a")[vip].content
    files = machine_files(changed(('profile = "default"', 'watchdog = "required"')), "tuchanka2a")
    assert 'VIP_DCS_ENDPOINTS="http://192.168.98.11:8008"' in files[vip].content


def test_patroni_may_open_the_watchdog_it_is_to_use() -> None:
    files = machine_files(example(), "tuchanka2a")
    assert 'mode: "automatic"' in files[YML].content
    assert "chown postgres /dev/watchdog" in files[WATCHDOG_UNIT].content
    files = machine_files(changed(('profile = "default"', 'watchdog = "off"')), "tuchanka2a")
    assert 'mode: "off"' in files[YML].content
    assert WATCHDOG_UNIT not in files
