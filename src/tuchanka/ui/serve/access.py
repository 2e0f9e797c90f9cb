"""Where the page listens, and whom it answers. Pure."""

import re
from dataclasses import dataclass
from hmac import compare_digest
from ipaddress import ip_address
from urllib.parse import urlsplit

from tuchanka.base.errors import InputError

LOOPBACK = ("127.0.0.1", "::1", "localhost")
TOKEN = re.compile(r"[A-Za-z0-9_-]{22,}")
_AUTHORITY = re.compile(r"(?:\[([0-9a-f:.]+)\]|([a-z0-9._-]+))(?::([0-9]{1,5}))?")


def split_authority(text: str) -> tuple[str, int | None]:
    """Return the host and the port of ``HOST[:PORT]``; no host where it is something else."""
    found = _AUTHORITY.fullmatch(text.lower())
    if found is None or int(found[3] or 0) > 65535:
        return "", None
    return found[1] or found[2], None if found[3] is None else int(found[3])


@dataclass(frozen=True, slots=True)
class Place:
    """Where it listens; ``url`` is the address that browsers use, where that is another."""

    host: str
    port: int
    tls: bool = False
    url: str = ""

    @property
    def scheme(self) -> str:
        """What is spoken there."""
        return "https" if self.tls else "http"

    @property
    def base(self) -> str:
        """The page's address, up to its token."""
        return self.url or f"{self.scheme}://{f'[{self.host}]' if ':' in self.host else self.host}:{self.port}"


def read_place(listen: str, *, tls: bool, url: str) -> Place:
    """Return the place that the options name.

    Raises:
        InputError: they name none, or the token would cross a network in plain text.
    """
    host, port = split_authority(listen)
    try:
        address = ip_address("127.0.0.1" if host == "localhost" else host)
    except ValueError:
        address = None
    if address is None or port is None:
        raise InputError("is not an IP address with a port", where=listen, hint="use a value such as 127.0.0.1:8750")
    public = re.fullmatch(r"https://([^/]+)[\w/.~-]*", url)
    if url and not (public and split_authority(public[1])[0]):
        raise InputError("is not an https URL", where="--url", hint="use a value such as https://lab.example.org")
    if not address.is_loopback and not tls and not url:
        hint = "pass --certificate and --key, or --url with the address of a TLS proxy"
        what = "the page and its token would cross the network in plain text"
        raise InputError(what, where=listen, hint=hint, code="plain-text-refused")
    if address.is_unspecified and not url:
        hint = "pass --url with the address that browsers use"
        raise InputError("is every address of this host", where=listen, hint=hint, code="wildcard-address")
    return Place(str(address), port, tls, url.rstrip("/"))


def refusal(place: Place, token: str, *, path: str, host: str, origin: str | None) -> str:
    """Return why a request isn't answered; nothing where it is.

    Any port will do in ``host``: a tunnel has its own.
    """
    public = urlsplit(place.url)
    if split_authority(host)[0] not in {*LOOPBACK, place.host, public.hostname}:
        return "Unknown host name: pass this page's address to 'tuchanka serve' with --url."
    own = [f"{place.scheme}://{host}", *([f"https://{public.netloc.removesuffix(':443')}"] if place.url else [])]
    if origin is not None and origin.lower() not in map(str.lower, own):
        return "Cross-origin requests are not allowed."
    if not compare_digest(path[1:].partition("/")[0].encode(errors="replace"), token.encode()):
        return "The token in this address is wrong or missing: open the address that 'tuchanka serve' has printed."
    return ""
