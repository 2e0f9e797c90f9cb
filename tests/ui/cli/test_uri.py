"""``tuchanka uri``: libpq reads in each of its forms what was meant."""

import json

import pytest
from psycopg.conninfo import conninfo_to_dict

from tuchanka.topology.load import load
from tuchanka.ui.cli.main import main


@pytest.mark.parametrize("read", [False, True])
def test_it_leads_to_the_vip_with_any_names(capsys: pytest.CaptureFixture[str], read: bool):
    instance = load(None).cluster_with_instance("krogan2").instance("krogan2")
    address = str((instance.standby_vips[0] if read else instance.primary_vip).address)
    assert main(["uri", "krogan2", "--json", "--user", "a@b:c", "--database", "d/é?", *["--read"] * read]) == 0
    forms = json.loads(capsys.readouterr().out)
    meant = {"host": address, "port": "5432", "user": "a@b:c", "dbname": "d/é?"}
    assert conninfo_to_dict(forms["uri"]) == meant
    assert conninfo_to_dict(forms["libpq"]).items() > meant.items()
    assert forms["pgpass"] == rf"{address}:5432:d/é?:a@b\:c:PASSWORD"
