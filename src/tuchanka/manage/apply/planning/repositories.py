"""What ``apply`` requires before it retires a repository of the archive, or gives the nodes a passphrase."""

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.manage.apply.planning.archive_removal import list_retired, match_repositories
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.install.machines import archive_secrets
from tuchanka.node.archive.paths import CONF, SECRETS, Repository
from tuchanka.node.archive.repositories import use_repository
from tuchanka.node.archive.status import archive_status
from tuchanka.services.archive.service import archive_of
from tuchanka.topology.types import Topology

# Compares a node's passphrase with that on the input; silent where the node has none, or a wrong one.
# Argument: the file with the secrets.
COMPARE = """
its=$(grep -s ^repo1-cipher-pass= "$0") || exit 0
[ "$its" != "$(grep ^repo1-cipher-pass=)" ] || exec echo same
timeout 30 runuser -u postgres -- pgbackrest info 2>&1 | grep -qaE 'FormatError|CryptoError' || echo other
"""


async def _has_new_rank(node: Node, applied: Topology, old: Repository, new: Repository) -> bool:
    """Say whether an interrupted ``apply`` has already moved a backup repository on this node to its ``new`` rank.

    The rank is its position, first or second; ``old`` is that in the ``applied`` topology.
    """
    place = archive_of(applied).repositories[old]
    line = f"repo1-path={place.path}" if place.directory else f"repo1-s3-bucket={place.bucket}"
    return old != new and bool((await node.run(["grep", "-qsxF", line, old.locate(CONF)], check=False)).status)


async def refuse_other_passphrase(deployment: Deployment, applied: Topology, nodes: list[Node]) -> None:
    """Refuse a passphrase other than the passphrase that a remaining repository was begun with."""

    async def compare(node: Node, old: Repository, new: Repository) -> str:
        if await _has_new_rank(node, applied, old, new):
            return ""
        wanted = archive_secrets(deployment, archive_of(deployment.topology))[new.locate(SECRETS)].content.encode()
        return (await node.run(old.redirect(["sh", "-c", COMPARE, old.locate(SECRETS)]), stdin=wanted)).stdout

    for old, new in match_repositories(applied, deployment.topology).items():
        if {*" ".join(await together(*(compare(node, old, new) for node in nodes))).split()} == {"other"}:
            file = archive_of(deployment.topology).repositories[new].passphrase_file or str(deployment.folder.secrets)
            what = "isn't the passphrase that the archive is encrypted with"
            hint = "put the old passphrase back; only a new repository can have a new passphrase"
            raise DeploymentError(what, where=file, hint=hint, code="wrong-passphrase")


async def refuse_losing_backups(deployment: Deployment, applied: Topology) -> None:
    """Refuse to retire a repository while the remaining repository could not recover every instance."""
    staying = match_repositories(applied, deployment.topology) if list_retired(applied, deployment.topology) else {}
    archived = [instance for instance in map_instances(applied).values() if instance.archive]
    for old, new in staying.items():
        for instance in (instance for instance in archived if deployment.made(instance.home)):
            cluster = applied.cluster_with_instance(instance.name)
            node = deployment.machine(await find_primary_node(deployment, cluster, instance))
            client = use_repository(node, new if await _has_new_rank(node, applied, old, new) else old)
            for finding in (await archive_status(client, node.name, instance.name, instance.port)).findings:
                what = f"only {old} would remain, where {finding}"
                hint = f"run 'tuchanka archive backup {instance.name} --repository {old.name}' first"
                raise DeploymentError(what, where=instance.name, hint=hint, code="obstacle")
