"""What the labs of upgrades to PostgreSQL 18 share: one image with every version."""

VERSIONS = (15, 17, 18)
# The machines have every version that the topology asks for; this cluster is not brought up.
ASKS_FOR_VERSIONS = """
[clusters.other]
witness = true
rejoin = "manual"
nodes.othera = { address = "192.168.89.61", site = "dc1" }
nodes.otherb = { address = "192.168.89.62", site = "dc2" }
""" + "".join(
    f"""
[clusters.other.instances.unused{version}]
postgresql = {version}
port = 54{version}
home = "othera"
synchronous = false
failover_slots = false
primary_vip = {{ name = "unused{version}", address = "192.168.89.2{version}" }}
"""
    for version in VERSIONS
)
