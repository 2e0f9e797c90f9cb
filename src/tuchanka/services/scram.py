"""Passwords as PostgreSQL stores them."""

import base64
import hashlib
import hmac

ROUNDS = 4096


def verifier(password: str, salt: bytes) -> str:
    """Return what PostgreSQL keeps of a password of plain ASCII, so that no log of statements gets that. Pure.

    Source: RFC 5802, section 3; PostgreSQL, "pg_authid".
    """
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, ROUNDS)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    parts = (base64.b64encode(part).decode() for part in (salt, stored, hmac.digest(salted, b"Server Key", "sha256")))
    return "SCRAM-SHA-256${}:{}${}:{}".format(ROUNDS, *parts)
