"""Passwords as PostgreSQL stores them."""

import base64
import hashlib
import hmac
import re
import stringprep
import unicodedata

ROUNDS = 4096
SALTED = re.compile(r"SCRAM-SHA-256\$(\d+):([A-Za-z0-9+/=]+)\$.*")
PROHIBITED = (
    *(stringprep.in_table_a1, stringprep.in_table_c21_c22, stringprep.in_table_c3, stringprep.in_table_c4),
    *(stringprep.in_table_c6, stringprep.in_table_c7, stringprep.in_table_c8, stringprep.in_table_c9),
)


def normalize_password(password: str) -> str:
    """Return the password after SASLprep, or unchanged if SASLprep refuses it, as libpq does. Pure.

    Source: RFC 4013; ``pg_saslprep`` in PostgreSQL's src/common/saslprep.c.
    """
    spaced = (" " if stringprep.in_table_c12(letter) else letter for letter in password)
    mapped = "".join(letter for letter in spaced if not stringprep.in_table_b1(letter))
    if not mapped or any(is_in_table(letter) for letter in mapped for is_in_table in PROHIBITED):
        return password
    if any(map(stringprep.in_table_d1, mapped)):  # right-to-left text must not be mixed
        ends_match = stringprep.in_table_d1(mapped[0]) and stringprep.in_table_d1(mapped[-1])
        if not ends_match or any(map(stringprep.in_table_d2, mapped)):
            return password
    return unicodedata.normalize("NFKC", mapped)


def verifier(password: str, salt: bytes, rounds: int = ROUNDS) -> str:
    """Return what PostgreSQL keeps of a password, so that no log of statements gets that. Pure.

    Source: RFC 5802, section 3; PostgreSQL, "pg_authid".
    """
    normalized = password if password.isascii() else normalize_password(password)
    salted = hashlib.pbkdf2_hmac("sha256", normalized.encode(), salt, rounds)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    parts = (base64.b64encode(part).decode() for part in (salt, stored, hmac.digest(salted, b"Server Key", "sha256")))
    return "SCRAM-SHA-256${}:{}${}:{}".format(rounds, *parts)


def has_password(role: str, stored: str, password: str) -> bool:
    """Say whether ``stored``, the role's SCRAM verifier or MD5 hash in pg_authid, is that of the password. Pure."""
    if match := SALTED.fullmatch(stored):
        return stored == verifier(password, base64.b64decode(match[2]), int(match[1]))
    return stored == "md5" + hashlib.md5((password + role).encode(), usedforsecurity=False).hexdigest()
