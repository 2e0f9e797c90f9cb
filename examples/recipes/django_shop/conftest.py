from urllib.parse import urlsplit

import pytest
from django.conf import settings
from pytest_tuchanka import start_pair


@pytest.fixture(scope="session")
def pg_pair():
    with start_pair() as pair:
        yield pair


@pytest.fixture(scope="session")
def django_db_modify_db_settings(pg_pair):
    url = urlsplit(pg_pair.url)
    database = settings.DATABASES["default"]
    database.update(HOST=url.hostname, PORT=url.port)
    database.update(USER=url.username, PASSWORD=url.password)
