"""The table without borders that commands and terminal views share."""

from rich.table import Table


def make_table(*columns: str) -> Table:
    """Return an empty table without borders, with these column headings."""
    return Table(*columns, box=None, header_style="dim")
