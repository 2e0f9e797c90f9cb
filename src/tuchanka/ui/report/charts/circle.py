"""Transactions that come after each other in a circle: who they are, and why each is after the one before. Pure."""

from collections.abc import Sequence

from markupsafe import Markup

from tuchanka.ui.report.wording import clean
from tuchanka.ui.svg import element, group

WIDTH, LEFT, RIGHT = 1000.0, 60.0, 940.0
BOX, GAP = 44.0, 34.0
LETTERS = 125
"""How many fit into a box."""


def circle(who: Sequence[str], after: Sequence[str]) -> Markup:
    """Return the drawing; the last arrow leads back to the first box."""
    height = len(who) * (BOX + GAP)
    shapes: list[Markup] = []
    for number, (one, why) in enumerate(zip(who, after, strict=True)):
        top = number * (BOX + GAP) + 4
        when, _, did = clean(one).partition(": ")
        shapes += [
            element("rect", x=LEFT, y=top, width=RIGHT - LEFT, height=BOX, rx=8.0, class_="transaction"),
            element("text", f"{number + 1}. {when}", x=LEFT + 12, y=top + 18, class_="lane"),
            element("text", _short(did), x=LEFT + 12, y=top + 35),
        ]
        if number:
            above = top - GAP
            shapes.append(_arrow(f"M {LEFT + 20} {above} V {top - 3}"))
            shapes.append(element("text", f"{number + 1} is after {number}: {clean(why)}", x=LEFT + 34, y=top - 12))
    bottom = (len(who) - 1) * (BOX + GAP) + BOX + 4
    shapes.append(_arrow(f"M {LEFT + 20} {bottom} v 14 H {LEFT - 30} V {BOX / 2 + 4} H {LEFT - 3}"))
    shapes.append(element("text", f"1 is after {len(who)}: {clean(after[0])}", x=LEFT + 34, y=bottom + 18))
    label = f"{len(who)} transactions, each of which comes after the one before, and the first after the last"
    return element(
        "svg", group(shapes), viewBox=f"0 0 {WIDTH:g} {height + 4:g}", role="img", aria_label=label, class_="circle"
    )


def _short(text: str) -> str:
    return text if len(text) <= LETTERS else f"{text[: LETTERS - 2]} …"


def _arrow(path: str) -> Markup:
    return element("path", d=path, class_="arrow", marker_end="url(#arrow)")
