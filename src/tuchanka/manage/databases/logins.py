"""Verifies the declared roles as their applications will use them: by a login, and a check of their privileges."""

# ruff: noqa: S608 - the queries are constants, and names are quoted

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import batched

from tuchanka.base.connections import FOR_TRANSACTION, format_dbname
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import apart, together, wait_until
from tuchanka.cluster.contract.stack import find_primary_node, machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.databases.catalog import FIRST_USER_OID, LANES
from tuchanka.manage.databases.comparison import find_changes
from tuchanka.manage.databases.establishing import observe_instance, raise_if_permanent
from tuchanka.manage.databases.model import Situation
from tuchanka.manage.databases.passwords import read_passwords
from tuchanka.manage.databases.privileges import READING, WRITING
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.postgres.logins import Login, is_refused
from tuchanka.postgres.proxy_access import find_proxy_rules, list_client_rules
from tuchanka.postgres.proxy_rules import PLAIN, TLS
from tuchanka.postgres.single_server import read_rules
from tuchanka.postgres.tls import offers_tls
from tuchanka.services.accounts.names import CERTIFIED
from tuchanka.topology.databases import Database
from tuchanka.topology.endpoint import Endpoint, find_endpoint
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Topology

RETRY_S, LOGIN_S = 60.0, 10
BATCH = 10
"""So many logins are one command on the node."""
# Arguments: psql, and the seconds for a login. Each login is four lines of input, and gets one line of output.
LOG_IN = """\
while IFS= read -r PGUSER && IFS= read -r PGPASSWORD && IFS= read -r server && IFS= read -r query; do
    export PGUSER PGPASSWORD
    answer=$(timeout "$1" "$0" -XAtqw -d "$server" -c "$query" 2>&1 < /dev/null)
    printf '%s %s\\n' "$?" "$(printf %s "$answer" | tr '\\n' ' ')"
done
"""
LACKS = "lacks: "
FIND_LACKING_TABLE = f"""\
select '{LACKS}' || privilege || ' on ' || c.oid::regclass from pg_class c, unnest(array{{privileges}}) privilege \
where c.oid >= {FIRST_USER_OID} and relkind in ('r', 'p', 'v', 'm', 'f') and relpersistence <> 't' \
and pg_get_userbyid(relowner) = {{owner}} \
and not (has_table_privilege(c.oid, privilege) and has_schema_privilege(relnamespace, 'usage')) \
and not exists (select from pg_depend where (classid, objid, deptype) = ('pg_class'::regclass, c.oid, 'e')) limit 1"""
FIND_LACKING_CREATE = f"select '{LACKS}CREATE' where not has_database_privilege(current_database(), 'create')"
AT_LIMIT = "too many connections for role"
"""The server counts a role's connections only after it has accepted the password."""


@dataclass(frozen=True, slots=True)
class Trial:
    """A login to try, and the ``query`` that returns a row if the role lacks a privilege."""

    role: str
    database: str
    query: str
    password: str = field(repr=False)


def _render_check(database: Database, role: str) -> str:
    """Return the query, in one line, for a privilege that the role should have in the database and lacks."""
    if role == database.owner:
        return FIND_LACKING_CREATE
    privileges = sorted((WRITING if role in database.writers else READING)["table"])
    return FIND_LACKING_TABLE.format(privileges=privileges, owner=literal(database.owner))


def list_trials(situation: Situation, passwords: Mapping[str, str]) -> Iterator[Trial]:
    """Yield a login for each role with a password in each of its databases; a role without any uses postgres.

    Roles and databases with a difference that explains a failure are left out, since the plan reports those.
    """
    excused = {(change.kind, change.name) for change in find_changes(situation) if change.withholds}
    catalog, databases = situation.catalog, situation.instance.databases
    roles = {role for role in passwords if ("role", role) not in excused}
    for database in databases:
        if ("database", database.name) not in excused and catalog.databases[database.name].contents:
            for role in filter(roles.__contains__, database.logins):
                yield Trial(role, database.name, _render_check(database, role), passwords[role])
    for role in sorted(roles.difference(*(database.logins for database in databases))):
        if catalog.roles[role].may_use_postgres:
            yield Trial(role, "postgres", "select where false", passwords[role])


async def try_logins(client: Runner, programs: str, trials: Sequence[tuple[Trial, str]]) -> dict[Trial, str]:
    """Log in from ``client`` for each trial and its connection string; return the failed trials with the reasons.

    The passwords are in no argument and no file, and psql proves them by SCRAM. Each session ends within a
    transaction, so that PgBouncer closes its server connection instead of keeping one for every role.
    """

    async def try_batch(batch: Sequence[tuple[Trial, str]]) -> list[str]:
        lines = (
            f"{trial.role}\n{trial.password}\n{server} {format_dbname(trial.database)}\n"
            f"begin; {FOR_TRANSACTION}{trial.query}\n"
            for trial, server in batch
        )
        argv = ["sh", "-c", LOG_IN, f"{programs}/psql", str(LOGIN_S)]
        done = await client.run(argv, stdin="".join(lines).encode(), user="postgres", timeout=(BATCH + 1) * LOGIN_S)
        return done.stdout.split("\n")[:-1]

    answers = list[str]()
    for batches in batched(batched(trials, BATCH, strict=False), LANES, strict=False):
        answers += (line for lines in await together(*map(try_batch, batches)) for line in lines)
    problems = {trial: _find_problem(answer) for (trial, _), answer in zip(trials, answers, strict=True)}
    return {trial: problem for trial, problem in problems.items() if problem}


def _find_problem(answer: str) -> str:
    """Return what a line of ``LOG_IN`` says against the role; empty if the login and the privileges are right."""
    status, _, output = answer.partition(" ")
    if status == "0":
        return f"lacks {output.partition(LACKS)[2]}" if LACKS in output else ""
    return "" if AT_LIMIT in output else f"can't log in ({' '.join(output.split()) or 'no answer'})"


def format_server(endpoint: Endpoint) -> str:
    """Return libpq's connection string for an endpoint; a read-only role must reach the primary, too."""
    return f"host={','.join(endpoint.addresses)} port={endpoint.port} connect_timeout=3"


def route_trials(
    topology: Topology, situation: Situation, trials: Sequence[Trial], client: str, primary: str
) -> Iterator[tuple[Trial, str | None]]:
    """Yield each trial with the connection string by which the node ``client`` may log in; ``None`` if there is none.

    That is the clients' endpoint, or the node ``primary`` itself if the endpoint's rules admit only other addresses.
    """
    instance, endpoint = situation.instance, find_endpoint(topology, situation.instance)
    address, transport = find_client_address(topology.machine(client)), TLS if offers_tls(instance) else PLAIN
    direct = Endpoint("hosts", (topology.machine(primary),), instance.port)
    server_rules = read_rules(machine_files(topology, primary)[f"{instance.paths.config}/pg_hba.conf"].content)
    passing = find_proxy_rules(topology, instance).passing
    is_passed = endpoint.is_pooled or any(address in network for network in passing)
    client_rules = list_client_rules(topology, instance) if instance.proxy else server_rules
    for trial in trials:
        role = situation.catalog.roles[trial.role]
        login = Login(trial.role, trial.database, address, transport, groups=role.member_of | {trial.role})
        is_served = endpoint.kind == "vip" or (endpoint.kind == "proxy" and is_passed and not role.is_privileged)
        if CERTIFIED in role.member_of:
            yield trial, None
        elif is_served and not is_refused(login, client_rules):
            yield trial, format_server(endpoint)
        else:
            yield trial, None if is_refused(login, server_rules) else format_server(direct)


async def verify_logins(deployment: Deployment, name: str, progress: Progress) -> None:
    """Log in from a standby as each declared role of the instance ``name`` whose password this user has.

    Raises:
        DeploymentError: a role can't log in or lacks a privilege, also after the time that a failover takes.
    """
    topology, problem = deployment.topology, ""
    cluster = topology.cluster_with_instance(name)
    instance = cluster.instance(name)
    if not (passwords := read_passwords(instance)):
        return
    passed = set[Trial]()

    async def have_all_passed() -> bool:
        nonlocal problem
        try:
            primary = await find_primary_node(deployment, cluster, instance)
            situation = await observe_instance(deployment.machine(primary), topology, instance, deployment.path)
            trials = [trial for trial in list_trials(situation, passwords) if trial not in passed]
            client = await _choose_client(deployment, instance, primary)
            routes = dict(route_trials(topology, situation, trials, client, primary))
            routed = [(trial, server) for trial, server in routes.items() if server]
            failures = await try_logins(deployment.machine(client), instance.paths.programs, routed)
        except (MachineError, DeadlineExceeded, DeploymentError) as error:
            raise_if_permanent(error, name)
            problem = error.what
            return False
        passed.update(routes.keys() - failures.keys())
        for trial in (trial for trial, server in routes.items() if not server):
            note_owed(
                f"not verified: pg_hba.conf admits no password of {trial.role} to {trial.database} from {client}"
            )
        problem = next((f"{trial.role} in {trial.database} {reason}" for trial, reason in failures.items()), "")
        note(problem)
        return not failures

    with progress.step("logins", name) as note:
        try:
            await wait_until(have_all_passed, deadline_s=RETRY_S, interval_s=2, what=f"the logins to {name}")
        except DeadlineExceeded as error:
            hint = "the changes are made; check the role's attributes, and the rules in hba for its password"
            raise DeploymentError(problem, where=name, hint=hint, code="login-failed") from error


async def _choose_client(deployment: Deployment, instance: Instance, primary: str) -> str:
    """Return the node to log in from: a standby that answers, since pg_hba.conf admits those, or else ``primary``."""

    async def answer(node: str) -> str:
        await deployment.machine(node).run(["true"], timeout=LOGIN_S)
        return node

    standbys, _ = await apart(*(answer(node) for node in instance.nodes if node != primary))
    return next(iter(standbys), primary)
