"""What contradicts itself in the table ``[notify]``. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.body_template import SECRET, list_members
from tuchanka.topology.model import Table


def check_receivers(notify: Table) -> Iterator[Problem]:
    """Yield the problems of each receiver."""
    if notify.command or notify.url_file or not notify.receivers:
        yield from _check_target("notify", notify)
    for name, receiver in notify.receivers.items():
        key = f"notify.receivers.{name}"
        yield from _check_target(key, receiver)
        if (SECRET in list_members(receiver.body or "")) != bool(receiver.secret_file):
            yield Problem(key, "has only one of secret_file and ${secret} in body", "use both, or neither")


def _check_target(key: str, table: Table) -> Iterator[Problem]:
    """Yield a problem unless the receiver has either ``command`` or ``url_file``, and that is no literal URL."""
    if bool(table.command) == bool(table.url_file):
        yield Problem(key, "needs exactly one receiver", "set either command or url_file")
    elif (table.url_file or table.command).startswith(("http://", "https://")):
        yield Problem(key, "has a URL, which is a secret", "put the URL in a file, and set url_file to its path")
