"""The long test that follows the tutorial still understands the tutorial's prose."""

from tests.real.first_hour import IN_PSQL, commands, first_pages


def test_sql_is_recognised_as_input_for_psql():
    typed = [command.split()[0] for paragraph, command in commands(first_pages()) if IN_PSQL in paragraph]
    assert typed == ["create", "create", r"\q"]
