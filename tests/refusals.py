"""Expects an error by its stable code, so that its message can be reworded."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

import pytest

from tuchanka.base.errors import TuchankaError

E = TypeVar("E", bound=TuchankaError)


@contextmanager
def raises_code(kind: type[E], code: str, facts: str | None = None) -> Iterator[pytest.ExceptionInfo[E]]:
    """Expect this error; ``facts`` is a pattern for the names, figures and commands that its message must have."""
    with pytest.raises(kind, match=facts) as caught:
        yield caught
    assert caught.value.code == code, f"the code is {caught.value.code}, not {code}: {caught.value}"
