"""Where the jobs of pg_cron go that move along with their databases."""

from typing import Any

from tuchanka.manage.moves.hand_over import scheduled_jobs

LOOK = {"name": "look", "schedule": "@hourly", "command": "select 'a'", "database": "shop", "username": "app"}


def there(number: int, **fields: Any) -> dict[str, Any]:
    return {**LOOK, "id": number, **fields}


def test_a_job_is_made_where_there_is_none():
    (made,) = scheduled_jobs([LOOK], [there(1, username="other")])
    assert made.startswith("select cron.schedule_in_database( E'look',  E'@hourly'")


def test_one_of_the_same_name_and_user_in_another_database_stays():
    (made,) = scheduled_jobs([LOOK], [there(1, database="others")])
    assert made.startswith("select cron.schedule_in_database( E'look of shop',")


def test_one_that_rests_goes_on_also_when_it_had_to_have_another_name_meanwhile():
    for name in ("look", "look of shop"):
        (made,) = scheduled_jobs([{**LOOK, "name": name}], [there(7), there(8, name="else")])
        assert made.startswith("select cron.alter_job(7,")
        assert made.endswith("active := true)")


def test_it_is_found_under_the_name_that_it_got():
    (made,) = scheduled_jobs([LOOK], [there(1, database="others"), there(2, name="look of shop")])
    assert made.startswith("select cron.alter_job(2,")
