"""The check of a topology's string against a pattern."""

import re
from dataclasses import dataclass
from typing import Any

from pydantic import GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core.core_schema import CoreSchema, no_info_before_validator_function


def require_text(value: object) -> str:
    """Return the value, or raise ``ValueError`` if it is no string."""
    if not isinstance(value, str):
        raise ValueError("must be a string", "put it in quotes")  # noqa: TRY004 - pydantic reports ValueError
    return value


@dataclass(frozen=True, slots=True)
class Matching:
    """Accepts strings that match the pattern as a whole; editors are told so, too."""

    pattern: re.Pattern[str]
    what: str
    hint: str

    def check(self, value: object) -> str:
        """Return the value, or raise ``ValueError(what, hint)``."""
        text = require_text(value)
        if not self.pattern.fullmatch(text):  # "$" would let a newline through
            raise ValueError(self.what, self.hint)
        return text

    def __get_pydantic_core_schema__(self, source: type, handler: GetCoreSchemaHandler) -> CoreSchema:
        return no_info_before_validator_function(self.check, handler(source))

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return {"type": "string", "pattern": f"^({self.pattern.pattern})$"}
