"""Every spelling of TOML that ``check`` accepts can be edited by ``upgrade`` and ``move cut --take-vip``."""

from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.folder import with_version, with_vips
from tuchanka.topology.edit import set_key
from tuchanka.topology.load import parse

HEAD = (Path(__file__).parents[2] / "tests/servers.toml").read_text().partition("[clusters.prod.instances")[0]
WRITE, READ = '{ name = "shop", address = "10.77.0.101" }', '{ name = "shop-read", address = "10.77.0.102" }'
SPELLINGS = {
    "dotted": f"""\
instances.shop.port = 5432
instances.shop.primary_vip.name = "shop"
stack = "pacemaker"
instances.shop.home = "pg1"
instances.shop.primary_vip.address = "10.77.0.101"
instances.shop.standby_vips = [{READ}]
""",
    "inline": f'instances.shop = {{ port = 5432, home = "pg1", primary_vip = {WRITE}, standby_vips = [{READ}] }}',
    "inline with dots": 'instances = { shop.port = 5432, shop.home = "pg1", '
    f"shop.primary_vip = {WRITE}, shop.standby_vips = [{READ}] }}\n",
    "below the instances": f"""\
[clusters.prod.instances]
"shop".port = 5432
shop.'home' = "pg1"
shop.primary_vip = {WRITE}
shop.standby_vips = [{READ}]
""",
    "headers out of order": """\
[clusters.prod.instances.shop.primary_vip]
name = "shop"
address = "10.77.0.101"
[sites.dc4]
[[clusters.prod.instances.shop.standby_vips]]
name = "shop-read"
address = "10.77.0.102"
[clusters.prod.instances.shop]
port = 5432
home = "pg1"
""",
}


@pytest.mark.parametrize("spelling", SPELLINGS)
def test_version_and_vips_change_and_comments_stay(spelling: str):
    text = HEAD + SPELLINGS[spelling]
    shop = parse(text, "t").cluster("prod").instance("shop")
    write, read = shop.primary_vip, shop.standby_vips[0]
    for version in (15, 18):
        text = with_version(text, "prod", replace(shop, postgresql=version))
    text = with_vips(text, {write.address: read, read.address: write})
    edited = parse(text, "t").cluster("prod").instance("shop")
    assert (edited.postgresql, edited.primary_vip, edited.standby_vips) == (18, read, (write,))
    assert (edited.port, edited.home) == (shop.port, shop.home)
    assert "# Two servers with asynchronous replication" in text


def test_an_unknown_vip_is_refused():
    text = HEAD + SPELLINGS["dotted"]
    vip = parse(text, "t").cluster("prod").instance("shop").primary_vip
    with pytest.raises(DeploymentError, match="no VIP of the applied topology"):
        with_vips(text, {IPv4Address("10.77.0.9"): vip})


@pytest.mark.parametrize("ssh", ['ssh.config = "a"', 'ssh = { config = "a" }', '[ssh]\nconfig = "a"', ""])
def test_keys_are_added_and_removed(ssh: str):
    text = (HEAD + SPELLINGS["dotted"]).replace("[network]", f"{ssh}\n[network]")
    text = set_key(set_key(text, ("ssh", "config"), None), ("ssh", "hosts", "pg1"), "db1")
    assert (parse(text, "t").ssh.config, parse(text, "t").ssh.hosts) == (None, {"pg1": "db1"})
    assert "# Two servers with asynchronous replication" in text
