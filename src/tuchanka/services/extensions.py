"""Extensions that every instance of a topology may ask for, and the jobs that pg_cron runs."""

from collections.abc import Mapping

from tuchanka.base.connections import format_statements
from tuchanka.base.quoting import identifier, literal
from tuchanka.services.base import Service, Sql, unless_there
from tuchanka.topology.inheritance import PRELOADED, list_preloaded, split_list
from tuchanka.topology.instance import Instance
from tuchanka.topology.services import Job
from tuchanka.topology.types import Cluster, Topology

CRON, AUDIT = "pg_cron", "pgaudit"
TEMPLATE = "template1"
PURGE = Job(
    "purge what pg_cron has noted",
    "17 3 * * *",
    "postgres",
    "delete from cron.job_run_details where start_time < now() - interval '30 days'",
)
"""pg_cron itself keeps a row of every run, without end."""
IN_DEFAULT_SCHEMA = f"""\
reset search_path;
select coalesce(pg_catalog.current_schema(), 'public') as default_schema \\gset
set search_path = :"default_schema";
{{}}{format_statements()};
"""
"""An extension is created in the first schema of the search path, which must not be the catalog."""
CREATE_STATEMENTS_VIEW = IN_DEFAULT_SCHEMA.format(
    "select 'create extension if not exists pg_stat_statements' from pg_catalog.pg_settings\n"
    "  where name = 'pg_stat_statements.max' \\gexec\n"
)
"""For the database postgres of a new server, which may have that library by ``postgres.diagnosis``."""


class Extensions(Service):
    """Created in ``postgres`` and in the template of new databases."""

    name = "extensions"

    def used(self, topology: Topology) -> bool:
        """Say whether any instance asks for an extension."""
        return any(instance.extensions for cluster in topology.clusters for instance in cluster.instances)

    def settings(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> Mapping[str, str]:
        """Return the parameters that preload the extensions. pg_cron uses workers, and so needs no password."""
        if not list_preloaded(instance):
            return {}
        cron = {
            "cron.database_name": "postgres",
            "cron.use_background_workers": "on",
            "cron.timezone": topology.timezone,
        }
        derived = split_list(topology.derived_settings.get(instance.name, {}).get(PRELOADED, ""))
        return {
            PRELOADED: ",".join(dict.fromkeys((*list_preloaded(instance), *derived))),
            **(cron if CRON in instance.extensions else {}),
        }

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the statements that create the instance's extensions."""
        return created(instance)


class Jobs(Service):
    """What pg_cron runs, once all databases of other services are there."""

    name = "jobs"

    def used(self, topology: Topology) -> bool:
        """Say whether an instance has pg_cron."""
        return any(CRON in instance.extensions for cluster in topology.clusters for instance in cluster.instances)

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the statements that make the jobs, and their databases where they are missing.

        The jobs in a declared database are scheduled when that database is created, by ``manage.databases``.
        """
        if CRON not in instance.extensions:
            return ()
        declared = {database.name for database in instance.databases}
        jobs = [job for job in instance.jobs if job.database not in declared]
        databases = "".join(unless_there("database", name) for name in sorted({job.database for job in jobs}))
        return (Sql("postgres", databases + "".join(map(scheduled, (PURGE, *jobs)))),)


def created(instance: Instance) -> tuple[Sql, ...]:
    """Return the statements that create the instance's extensions: pg_cron in one database, the others in all."""
    names = (identifier(name) for name in instance.extensions if name != CRON)
    everywhere = "".join(f"create extension if not exists {name} cascade;\n" for name in names)
    cron = f"create extension if not exists {CRON};\n" if CRON in instance.extensions else ""
    per_database = (Sql(TEMPLATE, everywhere), Sql("postgres", everywhere + cron))
    return tuple(
        Sql(sql.database, IN_DEFAULT_SCHEMA.format(sql.statements)) for sql in per_database if sql.statements
    )


def render_job_removal(old: Instance, new: Instance) -> str:
    """Return the statements that unschedule the jobs which only ``old`` has, unless they are gone already."""
    removed = {job.name for job in old.jobs} - {job.name for job in new.jobs}
    query = "select cron.unschedule(jobid) from cron.job where jobname = {} and username = user;\n"
    return "".join(query.format(literal(name)) for name in sorted(removed))


def scheduled(job: Job) -> str:
    """Return the statement that schedules a pg_cron job, or updates the job of that name."""
    words = ",".join(map(literal, (job.name, job.schedule, job.command, job.database)))
    return f"select cron.schedule_in_database({words});\n"
