"""The examples of docs/reference/api.md, by the heading of their section."""

import re
from pathlib import Path
from typing import Any

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "api.md").read_text(encoding="utf-8")
EXAMPLES = {
    section.partition("\n")[0]: "".join(code)
    for section in PAGE.split("\n## ")
    if (code := re.findall(r"^```python\n(.*?)^```", section, re.DOTALL | re.MULTILINE))
}
ANY_POSTGRESQL = "Measure any PostgreSQL"


def run_examples(*headings: str, lab: Path | None = None, **names: Any) -> dict[str, Any]:
    """Run examples in one namespace, on this lab, and return the namespace."""
    for heading in headings:
        code = EXAMPLES[heading].replace("/var/lib/tuchanka/demo", str(lab))
        exec(compile(code, f"api.md: {heading}", "exec"), names)  # noqa: S102 - the manual's own code
    return names
