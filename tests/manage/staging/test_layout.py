"""Where a staging copy may be made, and what it takes over from production."""

import pytest

from tests.manage.leave.test_decisions import SHOP, render
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.manage.staging import layout
from tuchanka.postgres.standalone import parse_assignments

COPY = layout.describe_copy("prod", SHOP, "test1", None, "", ())
BARE = dict.fromkeys(("deployed", "entries", "marker", "unit"), "")
GIB = 1 << 30


def test_the_unit_names_the_serving_generation():
    assert layout.find_serving_generation(COPY, BARE) == ""
    for generation in layout.GENERATIONS:
        facts = {"entries": "a b", "marker": "prod/shop", "unit": layout.render_unit(COPY, COPY.locate(generation))}
        assert layout.find_serving_generation(COPY, BARE | facts) == generation


@pytest.mark.parametrize(
    ("facts", "code"),
    [
        ({"deployed": "state.tar"}, "other-deployment"),
        ({"entries": "PG_VERSION"}, "directory-not-empty"),
        ({"entries": "a", "marker": "prod/books"}, "directory-not-empty"),
        ({"unit": "ExecStart=postgres -D /srv/other/a/config "}, "foreign-data"),
    ],
)
def test_nothing_of_others_is_replaced(facts: dict[str, str], code: str):
    with raises_code(DeploymentError, code, "test1"):
        layout.find_serving_generation(COPY, BARE | facts)


@pytest.mark.parametrize(
    ("host", "directory", "network"),
    [
        ("-v", "", "::/0"),
        ("a", "/srv", "::/0"),
        ("a", "/srv/../etc", "::/0"),
        ("a", "/srv/a b", "::/0"),
        ("a", "", "all"),
    ],
)
def test_invalid_options_are_refused(host: str, directory: str, network: str):
    with pytest.raises(InputError):
        layout.describe_copy("prod", SHOP, host, None, directory, (network,))


def test_the_old_copy_is_deleted_first_only_if_that_makes_enough_space():
    assert layout.has_space_for_both(COPY, 10 * GIB, 11 * GIB, 9 * GIB)
    assert not layout.has_space_for_both(COPY, 10 * GIB, 2 * GIB, 9 * GIB)
    with raises_code(DeploymentError, "no-space", "test1"):
        layout.has_space_for_both(COPY, 10 * GIB, GIB, 9 * GIB)


def test_a_copy_gets_productions_limits_but_not_its_secrets_or_peers():
    altered = "max_prepared_transactions = '50'\napp.api_token = 'hidden'\nshared_buffers = '64GB'\n"
    text = layout.render_conf(COPY, COPY.locate("a"), render("postgresql.conf") + altered, 5433, serves=True)
    settings = dict(parse_assignments(text))
    assert [settings[name] for name in ("max_prepared_transactions", "work_mem", "port")] == ["50", "12MB", "5433"]
    assert [word for word in ("hidden", "64GB", "tuchanka", "pg2", "10.77.", SHOP.paths.data) if word in text] == []
