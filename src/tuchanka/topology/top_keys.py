"""The keys at the top of a topology that name the deployment, and say how its machines are set up."""

from tuchanka.topology.key import Key

NAME = Key(
    "the deployment's name, which also names a lab's state directory and network namespace: up to 32 "
    "letters, digits and hyphens, starting with a lower-case letter",
    "TopologyName",
)
DOMAIN = Key("the DNS domain of all machines and VIPs", "Domain", default="tuchanka", change="on servers")
PROVIDER = Key(
    "the source of the machines: `nspawn` (containers), `libvirt` (virtual machines), `virtualbox` "
    "(virtual machines, experimental), or `servers` (existing servers, reached by SSH)",
    "ProviderName",
    default="nspawn",
)
LOCALE = Key("the locale of the databases, such as `en_US.UTF-8`", "Locale", default="C.UTF-8")
TIMEZONE = Key(
    "the time zone of machines and databases, such as `Europe/Berlin`",
    "TimeZone",
    default="Etc/UTC",
    change="in place",
)
PROFILE = Key("the timing profile: `fast`, `steady` or `cautious`", default="steady", most=40, change="in place")
