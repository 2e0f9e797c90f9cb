"""What editors are told of a topology file is what the loader accepts."""

import copy
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from jsonschema import Draft4Validator
from pydantic import ValidationError

from tests.topology.test_properties import JSON
from tuchanka.topology.load import default_text
from tuchanka.topology.model import TopologyInput
from tuchanka.topology.schema import schema
from tuchanka.topology.shorthands import expand_shorthands

EXAMPLES = sorted((Path(__file__).parents[2] / "examples").glob("*.toml"))
DOCUMENTS = [tomllib.loads(text) for text in (default_text(), *(file.read_text() for file in EXAMPLES))]
VALIDATOR = Draft4Validator(schema())
# Complaints that no schema of this draft can make.
BEYOND = (
    "controlled by tuchanka",  # of hundreds of PostgreSQL's parameters
    "has host bits set",
    "is not usable as the machines' network",
    "is a secret, or a parameter that tuchanka sets itself",
    "can't be the name of a machine",  # where it is a key
    "isn't the name of a PostgreSQL parameter",  # include
)


def complaint(document: Any) -> str:
    try:
        TopologyInput.model_validate(expand_shorthands(copy.deepcopy(document)))
    except ValidationError as error:
        return str(error)
    return ""


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    """Every table or list with each of its keys."""
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
        yield value, key
        if isinstance(inner, dict | list):
            yield from places(inner)


VALUES = [container[key] for document in DOCUMENTS for container, key in places(document)]


def test_it_is_a_schema() -> None:
    Draft4Validator.check_schema(schema())


@pytest.mark.parametrize("document", DOCUMENTS, ids=["default", *(file.stem for file in EXAMPLES)])
def test_every_topology_that_comes_with_the_program_fits(document: Any) -> None:
    assert [error.message for error in VALIDATOR.iter_errors(document)] == []


@pytest.mark.parametrize(
    ("keys", "is_valid"),
    [
        ({"primary_vip": "10.0.0.9", "standby_vips": ["10.0.0.8"]}, True),
        ({"primary_vip": "shop"}, False),
        ({"proxy": {"machines": ["a"], "pool_mode": "transaction", "default_pool_size": 5}}, True),
        ({"proxy": {"machines": ["a"], "listen_port": "high"}}, False),
    ],
)
def test_both_know_the_shorthands(keys: dict, is_valid: bool) -> None:
    document = copy.deepcopy(DOCUMENTS[0])
    document["clusters"]["tuchanka2"]["instances"]["krogan2"] |= keys
    assert (VALIDATOR.is_valid(document), not complaint(document)) == (is_valid, is_valid)


@given(st.data())
def test_what_one_accepts_the_other_does(data: st.DataObject) -> None:
    document = copy.deepcopy(data.draw(st.sampled_from(DOCUMENTS)))
    container, key = data.draw(st.sampled_from(list(places(document))))
    match data.draw(st.sampled_from(["replace", "remove", "add"])):
        case "replace":
            container[key] = data.draw(st.sampled_from(VALUES) | JSON)
        case "remove":
            del container[key]
        case _ if isinstance(container, dict):
            container[data.draw(st.sampled_from(["port", "name", "x", "", "A"]))] = data.draw(st.sampled_from(VALUES))
        case _:
            container.append(data.draw(st.sampled_from(VALUES)))
    said = complaint(document)
    if VALIDATOR.is_valid(document):
        assert not said or any(words in said for words in BEYOND)
    else:
        assert said
