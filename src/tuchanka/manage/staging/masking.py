"""Runs the user's script in a staging copy that is still closed, and erases the values that it has replaced."""

from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeploymentError, InputError
from tuchanka.base.files import read_text
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.manage.staging.logins import WRITING, list_databases
from tuchanka.node.postgres.long_work import psql_long, run_long

# psql would end without an error, and roll back the masking, if the script lacked its COMMIT.
RUN_SCRIPT = """\
set password_encryption = 'scram-sha-256';
reset search_path;
\\set VERBOSITY terse
\\out /dev/null
\\include {script}
\\set AUTOCOMMIT on
\\set ON_ERROR_STOP on
do $$ begin
    if pg_catalog.now() <> pg_catalog.statement_timestamp() then
        raise 'the script has left a transaction open';
    end if;
end $$;
"""
# The readers of a table see samples of its values in pg_stats, and ANALYZE keeps those of an emptied table.
# The analysis of a foreign table's parent would connect to the foreign server.
RENEW_STATISTICS = """\
delete from pg_statistic where starelid >= 16384 or starelid = 'pg_largeobject'::regclass;
select format('update pg_statistic_ext_data set %I = null', attname) from pg_attribute
 where attrelid = 'pg_statistic_ext_data'::regclass and attname in ('stxdmcv', 'stxdexpr') \\gexec
select 'reset search_path' union all
select format('analyze %s', oid::regclass) from pg_class
 where oid >= 16384 and relkind in ('r', 'm', 'p') and relpersistence <> 't'
   and not (relhassubclass and exists (select from pg_inherits join pg_foreign_table on ftrelid = inhrelid)) \\gexec
"""
REWRITE = "reset search_path;\nvacuum full;\ncheckpoint;\n"
# A transaction that was open at the recovery target leaves the files of its new tables and databases.
LIST_ORPHANS = """\
with parents (path) as (
    select 'base' union all
    select format('pg_tblspc/%s/%s', space, version)
      from pg_ls_dir('pg_tblspc') space, pg_ls_dir('pg_tblspc/' || space) version
), directories as (
    select path || '/' || entry as path, datname
      from parents cross join pg_ls_dir(path) entry left join pg_database on oid::text = entry
     where entry ~ '^[0-9]+$'
)
select 'orphan ' || path from directories where datname is null
union all
select format('orphan %s/%s', path, file)
  from (select path, pg_ls_dir(path) as file from directories where datname = current_database()) files
 where file ~ '^[0-9]' and not exists (
    select from pg_class where pg_relation_filenode(oid)::text = substring(file from '^[0-9]+')
);
"""
DELETE = 'cd "$0" && xargs --no-run-if-empty rm -rf --'
LOGS = ("server.log", "log", "pg_log", "pg_stat/pg_stat_statements.stat")


def read_script(file: Path) -> str:
    """Return the text of the user's local script; raise ``InputError`` if it is unreadable or empty."""
    hint = "pass --script with a file of SQL"
    text = read_text(file, hint=hint)
    if not text.strip():
        raise InputError("is empty", where=str(file), hint=hint)
    return text


async def run_script(host: Runner, port: int, script: str, database: str) -> None:
    """Run the file ``script`` of the host with psql, beginning in ``database``, and then renew all statistics.

    Raises:
        DeploymentError: a statement has failed, or the script has not committed.
    """
    try:
        await psql_long(host, port, WRITING + RUN_SCRIPT.format(script=script), database=database, what=script)
    except CommandFailed as error:
        reason = error.output.strip().rpartition("\n")[2]
        what = f"the script has failed, so the new copy was not opened: {reason}"
        hint = "correct the script, and pass it with --script"
        raise DeploymentError(what, where=host.name, hint=hint, code="script-failed") from error
    for name in await list_databases(host, port):
        await psql_long(host, port, WRITING + RENEW_STATISTICS, database=name, what="ANALYZE")


async def rewrite_databases(host: Runner, port: int, data: str) -> None:
    """Leave only live rows in the files of the running server whose data directory is ``data``."""
    for name in await list_databases(host, port):
        await psql_long(host, port, WRITING + REWRITE, database=name, what="VACUUM FULL")
        listing = await psql_long(host, port, LIST_ORPHANS, database=name, what="the search for orphaned files")
        orphans = [line.removeprefix("orphan ") for line in listing.stdout.splitlines() if line.startswith("orphan ")]
        stdin = "\n".join(orphans).encode()
        await run_long(host, ["sh", "-c", DELETE, data], stdin=stdin, user="postgres", what="the deletion of files")


async def erase_logs(host: Runner, data: str) -> None:
    """Delete the logs in a stopped server's data directory, which may quote the script or production's statements."""
    argv = ["rm", "-rf", *(f"{data}/{name}" for name in LOGS)]
    await run_long(host, argv, user="postgres", what="the deletion of the logs")


async def erase_wal(host: Runner, paths: InstancePaths) -> None:
    """Delete the WAL of a stopped server; this fails unless it was stopped cleanly."""
    await run_long(host, [f"{paths.programs}/pg_resetwal", paths.data], user="postgres", what="pg_resetwal")
