"""Values as administrators type them, and keys in the wrong table."""

import re
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from tuchanka.base.errors import TopologyError
from tuchanka.cluster.deployment.folder import with_vips
from tuchanka.manage.lint.topology import lint
from tuchanka.postgres.proxy_settings import derive_settings
from tuchanka.topology.durations import read_duration
from tuchanka.topology.examples import locate_example
from tuchanka.topology.instance import Vip
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

WITHOUT_VIPS = locate_example("servers").read_text().partition("primary_vip")[0]
PROXY = '[clusters.prod.instances.shop.proxy]\nmachines = ["pg1", "pg2"]\n'
REPLICA = '[clusters.prod.replicas.late]\naddress = "10.78.0.21"\nsite = "dc3"\n'


def extend(lines: str) -> Topology:
    return parse(WITHOUT_VIPS + lines, "/my.toml")


@pytest.mark.parametrize(
    ("line", "typed", "standard"),
    [
        *(('max_lag = "%s"', size, "16MiB") for size in ("16MB", "16 MB", "16M", "16384kB")),
        ('[machine]\ndata_disk = "%s"', "2TB", "2TiB"),
        (PROXY + 'pause_timeout = "%s"', "2min", "120s"),
        (PROXY + 'pause_timeout = "%s"', "1 minute 30 seconds", "90s"),
        ('[ssh]\nconfig = "%s/config"', "~", Path.home()),
        ('[ssh]\nconfig = "%s/config"', "./~", "/~"),
        ('client_networks = ["%s"]', "10.1.0.5", "10.1.0.5/32"),
        ('client_networks = ["%s"]', "2001:db8::5", "2001:db8::5/128"),
        (PROXY + 'accept_networks = ["%s"]', "10.1.0.5", "10.1.0.5/32"),
        ("primary_vip = %s", '"10.77.0.9"', '{ name = "shop", address = "10.77.0.9" }'),
        ("standby_vips = [%s]", '"10.77.0.8"', '{ name = "shop-10-77-0-8", address = "10.77.0.8" }'),
        (PROXY + '%s = "transaction"', "pool_mode", "pooling"),
        (PROXY + "%s = 7", "settings.default_pool_size", "pool_size"),
        (PROXY + "%s = 6432", "listen_port", "port"),
    ],
)
def test_both_spellings_mean_the_same(line: str, typed: str, standard: object):
    assert extend(line % typed) == extend(line % standard)


@pytest.mark.parametrize(
    ("name", "typed", "written"),
    [
        ("log_connections", "true", "1"),
        ("log_stats", '"off"', "0"),
        ("server_lifetime", '"1h"', "3600"),
        ("server_lifetime", "3600.0", "3600.0"),
        ("query_timeout", '"500ms"', "0.5"),
        ("max_packet_size", "2147483647", "2147483647"),
        ("client_tls_protocols", '"TLSv1.2, TLSv1.3"', "tlsv1.2,tlsv1.3"),
    ],
)
def test_pgbouncer_gets_the_spelling_that_it_reads(name: str, typed: str, written: str):
    topology = extend(f'{PROXY}pooling = "transaction"\nsettings.{name} = {typed}')
    (instance,) = topology.clusters[0].instances
    assert instance.proxy
    assert derive_settings(instance, instance.proxy)[name] == written
    assert [finding for finding in lint(topology) if finding.severity == "error"] == []


def test_an_upgrade_can_exchange_vips_that_are_bare_addresses():
    text = WITHOUT_VIPS + 'primary_vip = "10.77.0.9"\nstandby_vips = ["10.77.0.8"]\n'
    vips = {IPv4Address(f"10.77.0.{last}"): Vip(f"new{last}", IPv4Address(f"10.77.0.2{last}")) for last in (9, 8)}
    assert parse(with_vips(text, vips), "my.toml").clusters[0].instances[0].vips == tuple(vips.values())


@pytest.mark.parametrize(
    ("lines", "advice"),
    [
        ('rejoin = "automatic"', "to [clusters.prod]"),
        ("commit_fence = true", "to [clusters.prod.fencing]"),
        ('timezone = "Etc/UTC"', "to the top of the file"),
        ('passphrase_file = "word"', "to [archive]"),
        ("pool_size = 5", "to [clusters.prod.instances.shop.proxy]"),
        ("[metrics]\nhba = []", "to [clusters.NAME.instances.NAME]"),
        ('[services]\nrejoin = "automatic"', "to [clusters.NAME]"),
        ('shared_buffers = "1GB"', "PostgreSQL belongs in [clusters.prod.instances.shop.settings]"),
        (PROXY + "max_client_conn = 9", "PgBouncer belongs in [clusters.prod.instances.shop.proxy.settings]"),
        (PROXY + "pool_size = 5\ndefault_pool_size = 6", "remove one"),
        (REPLICA + 'recovery_min_apply_delay = "4h"', 'delay = "4h"'),
        (REPLICA + 'settings.recovery_min_apply_delay = "4h"', 'delay = "4h"'),
        ('settings.archive_timeout = "1min"', "[archive]"),
        ('postgresql = "17"', "remove the quotes"),
        ('client_networks = "10.1.0.5"', "use ['10.1.0.5']"),
        ('primary_vip = "10.77.0.9/24"', 'use "10.77.0.9"'),
    ],
)
def test_a_mistake_is_told_its_correction(lines: str, advice: str):
    with pytest.raises(TopologyError, match=re.escape(advice)):
        extend(lines)


@pytest.mark.parametrize("table", ["", f'{PROXY}pooling = "transaction"\n'])
def test_a_key_among_a_programs_settings_is_told_its_table(table: str):
    findings = lint(extend(f'{table}settings.rejoin = "automatic"'))
    assert "move the key to [clusters.prod]" in [finding.hint for finding in findings]


@pytest.mark.parametrize(("text", "minutes"), [("4 hours", 240), ("1h30m", 90), ("1h 05min", 65), ("1 week", 10080)])
def test_a_duration_may_have_words_and_several_units(text: str, minutes: int):
    assert read_duration(text) == 60 * minutes


@pytest.mark.parametrize("text", ["", "4", "0s", "1h30", "500ms", "1 month", "1M", "1.5h", "-1h"])
def test_an_unclear_duration_is_refused(text: str):
    with pytest.raises(ValueError, match="isn't a duration"):
        read_duration(text)


@pytest.mark.parametrize(
    ("text", "severities"),
    [
        *((text, ["error"]) for text in ("{{ text }}", "{{.Text}}", "{{ text | tojson }}", "{text}", "%(text)s")),
        ("{{ message }}", ["warning"]),
        ("${text} $text $${text} {code}", []),
    ],
)
def test_a_placeholder_that_is_not_filled_in_is_reported(text: str, severities: list[str]):
    topology = extend(f"""[notify.receivers.chat]\ncommand = "cat"\nbody = '{{"a": {{"text": "{text}"}}}}'""")
    assert [finding.severity for finding in lint(topology) if finding.where.endswith(".body")] == severities
