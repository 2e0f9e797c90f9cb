"""Lists of certificates in PEM. Pure."""

import re
from collections.abc import Iterable

CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


def list_certificates(text: str) -> list[str]:
    """Return the certificates of a text, in their order."""
    return [f"{block}\n" for block in CERTIFICATE.findall(text)]


def join_certificates(texts: Iterable[str], without: str = "") -> str:
    """Return each certificate of these texts once, unless the text ``without`` has it."""
    found = dict.fromkeys(block for text in texts for block in list_certificates(text))
    return "".join(block for block in found if block not in list_certificates(without))


def share_certificate(first: str, second: str) -> bool:
    """Say whether a certificate is in both texts."""
    return not {*list_certificates(first)}.isdisjoint(list_certificates(second))
