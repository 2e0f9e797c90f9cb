"""What ``apply`` does about a removed job or extension."""

import pytest

from tests.manage.apply.test_proxies import THREE_MACHINES, list_steps
from tuchanka.base.errors import TuchankaError
from tuchanka.base.quoting import literal
from tuchanka.manage.apply.steps.configuration import find_new_sql
from tuchanka.services import registry
from tuchanka.topology.load import parse

CRON = f'{THREE_MACHINES}extensions = ["pg_cron"]\n'
JOB = """jobs = [{ name = "it's", schedule = "5 * * * *", database = "postgres", command = "select 1" }]\n"""


def test_a_removed_job_is_unscheduled():
    before, after = parse(CRON + JOB, "t"), parse(CRON, "t")
    assert "run service sql main" in list_steps(before, after)
    *_, removal = find_new_sql(after, before, "shop", dict.fromkeys(registry.secrets(after), "secret"))
    assert f"cron.unschedule(jobid) from cron.job where jobname = {literal("it's")}" in removal.statements


def test_a_removed_extension_is_refused():
    with pytest.raises(TuchankaError, match="keep it in 'extensions'"):
        list_steps(parse(CRON, "t"), parse(THREE_MACHINES, "t"))
