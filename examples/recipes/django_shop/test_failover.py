import pytest
from django.db import close_old_connections


@pytest.mark.django_db(transaction=True)
def test_a_request_succeeds_after_a_crash(client, pg_pair):
    assert client.put("/users/ann").status_code == 201
    pg_pair.failover("crash")
    close_old_connections()  # as a server does; the test client omits it
    assert client.put("/users/bob").status_code == 201
