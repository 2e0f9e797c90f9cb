"""Draws a picture: sites side by side, their machines one below another, on each its copies and their VIPs. Pure.

Whom a standby follows, and whether a commit waits for it, stands on the copy: no line has to find its way.
"""

from functools import cache
from importlib import resources

from markupsafe import Markup

from tuchanka.ui.diagram.model import CopyBox, MachineBox, Picture, SiteBox, meanings
from tuchanka.ui.svg import element, group

HUES = 4
MARGIN, PADDING, GAP = 24.0, 12.0, 14.0
LINE, VIP = 18.0, 25.0
NARROWEST = 200.0
MOST_PROBLEMS = 4

# Widths in DejaVu Sans, the widest of the usual fonts, in thousandths of the font size: the reader's is unknown.
_NARROW = dict.fromkeys("iljI.,:;'|![]()/ ft-·", 400)
_WIDE = dict.fromkeys("mwMW@%", 960)


def svg(picture: Picture) -> str:
    """Return the picture as the text of an SVG file."""
    wide = max(NARROWEST, *(_width(text, size) for text, size in _lines(picture))) + 4 * PADDING
    more = len(picture.problems) - MOST_PROBLEMS
    problems = [*picture.problems[:MOST_PROBLEMS], *([f"and {more} more"] if more > 0 else [])]
    top = MARGIN + 58 + LINE * len(problems)
    sites, bottom = [], top
    for number, site in enumerate(picture.sites):
        parts, end = _site(picture, site, MARGIN + number * (wide + GAP), top, wide)
        sites.append(parts)
        bottom = max(bottom, end)
    legend = meanings(picture)
    high = bottom + GAP + len(legend) * LINE + MARGIN
    texts = (picture.caption, *problems, *legend.values())
    across = max(len(sites) * (wide + GAP) - GAP, *(_width(text, 13) + 48 for text in texts)) + 2 * MARGIN
    verdict = element("tspan", picture.verdict, dx=14.0, class_=f"verdict {picture.tone}")
    parts = [
        element("title", f"{picture.title} {picture.caption}"),
        element("desc", description(picture)),
        element("style", Markup(_style())),  # noqa: S704 - our own file
        _box("page", 0.0, 0.0, across, high, 14.0),
        element("text", picture.title, verdict, x=MARGIN, y=MARGIN + 20, class_="title"),
        _text(picture.caption, MARGIN, MARGIN + 42, "caption"),
        *(_text(f"• {text}", MARGIN, MARGIN + 62 + n * LINE, "bad-text") for n, text in enumerate(problems)),
        *(group(site) for site in sites),
        *(_meaning(*one, bottom + GAP + LINE * n) for n, one in enumerate(legend.items(), 1)),
    ]
    drawing = element(
        "svg",
        Markup("\n").join(parts),
        xmlns="http://www.w3.org/2000/svg",
        class_="d",
        role="img",
        width=across,
        height=high,
        viewBox=f"0 0 {across:.0f} {high:.0f}",
    )
    return f"{drawing}\n"


def description(picture: Picture) -> str:
    """Return the picture in words, for those who can't see it."""
    words = []
    for site in picture.sites:
        for machine in site.machines:
            copies = [
                f"{copy.role} of {copy.instance}"
                + (f" with {', '.join(v.name for v in copy.vips)}" if copy.vips else "")
                for copy in machine.copies
                if copy
            ]
            note = f" ({machine.note})" if machine.note else ""
            words.append(f"{machine.name}{note} in {site.name}: {'; '.join(copies) or 'nothing'}{_fenced(machine)}.")
            words += [f"{machine.name}, {network.text}." for network in machine.networks]
        words += [f"{machine.name} in {site.name} {machine.note}." for machine in site.without_data]
    words += [f"{link.instance}: {link.source} to {link.target}, {link.label}." for link in picture.links]
    return " ".join(words)


def _fenced(machine: MachineBox) -> str:
    if machine.device is None:
        return ""
    note = f" ({machine.device.note})" if machine.device.note else ""
    return f"; switched off by {machine.device.name}{note}"


@cache
def _style() -> str:
    return resources.files("tuchanka.ui.diagram").joinpath("diagram.css").read_text(encoding="utf-8")


def _width(text: str, size: float) -> float:
    """Return how wide a text may be, in the units of its font size."""
    return sum(_NARROW.get(one) or _WIDE.get(one) or (740 if one.isupper() else 640) for one in text) / 1000 * size


def _lines(picture: Picture) -> list[tuple[str, float]]:
    """Return each text that stands in a machine's box, what is in one line together, with the size of its font."""
    found = [(f"{site.name} {site.description}", 15.0) for site in picture.sites]
    for machine in (one for site in picture.sites for one in (*site.machines, *site.without_data)):
        found += [(f"{machine.name} {machine.address}", 15.0), (machine.note, 12.0)]
        found += [(network.text, 12.0) for network in machine.networks]
        if machine.device:
            found += [(f"fenced by {machine.device.name}", 12.0), (machine.device.note, 12.0)]
        for copy in filter(None, machine.copies):
            found += [(f"{copy.instance}:{copy.port} {copy.role}", 15.0), (copy.detail, 11.0)]
            found += [(f"{vip.name}    {vip.address}", 13.0) for vip in copy.vips]
    return found + [(f"from {link.source}: {link.label}", 12.0) for link in picture.links]


def _text(words: str, x: float, y: float, class_: str, **more: str) -> Markup:
    return element("text", words, x=x, y=y, class_=class_, **more)


def _box(class_: str, x: float, y: float, w: float, h: float, corner: float = 7.0) -> Markup:
    return element("rect", class_=class_, x=x, y=y, width=w, height=h, rx=corner)


def _site(picture: Picture, site: SiteBox, x: float, top: float, wide: float) -> tuple[list[Markup], float]:
    """Return the site, and where it ends."""
    said = element("tspan", site.description, dx=8.0, class_="said")
    parts = [element("text", site.name, said, x=x + PADDING, y=top + 26, class_="heading")]
    y = top + 38
    for machine in (*site.machines, *site.without_data):
        inside, end = _machine(picture, machine, x + PADDING, y, wide - 2 * PADDING)
        parts += inside
        y = end + PADDING
    return [_box("site", x, top, wide, y - top, 12.0), *parts], y


def _machine(picture: Picture, machine: MachineBox, x: float, top: float, w: float) -> tuple[list[Markup], float]:
    parts = [
        _text(machine.name, x + PADDING, top + 22, "heading"),
        _text(machine.address, x + w - PADDING, top + 22, "soft small", text_anchor="end"),
    ]
    y = top + 30
    remarks = [(machine.note, machine.tone), *((network.text, network.tone) for network in machine.networks)]
    for note, is_bad in ((note, tone == "bad") for note, tone in remarks if note):
        parts.append(_text(note, x + PADDING, y + 9, f"small {'bad-text' if is_bad else 'soft'}"))
        y += LINE
    for number, copy in enumerate(machine.copies):
        if copy:
            inside, end = _copy(picture, machine.name, copy, x + 6, y, w - 12)
            parts.append(group(inside, class_=f"i{number % HUES}"))
            y = end + 6
    if machine.device:
        tag = machine.device
        notes = [(f"fenced by {tag.name}", "soft"), (tag.note, "bad-text" if tag.tone == "bad" else "soft")]
        for text, tone in notes if tag.note else notes[:1]:
            parts.append(_text(text, x + PADDING, y + 11, f"small {tone}"))
            y += LINE
    return [_box(f"machine {machine.tone}", x, top, w, y - top + 2), *parts], y + 2


def _copy(picture: Picture, node: str, copy: CopyBox, x: float, top: float, w: float) -> tuple[list[Markup], float]:
    port = element("tspan", f":{copy.port}", class_="said")
    parts = [
        element("text", copy.instance, port, x=x + 8, y=top + 18, class_="name"),
        _text(copy.role, x + w - 8, top + 18, f"role {copy.role}", text_anchor="end"),
    ]
    y = top + 26
    for link in picture.links:
        if (link.instance, link.target) == (copy.instance, node):
            parts.append(_text(f"from {link.source}: {link.label}", x + 8, y + 9, f"label {link.kind}"))
            y += LINE
    if copy.detail:
        parts.append(_text(copy.detail, x + 8, y + 9, "detail"))
        y += LINE
    for vip in copy.vips:
        parts += [
            _box(f"vip {vip.role}", x + 5, y, w - 10, VIP - 5, 10.0),
            _text(vip.name, x + 15, y + 14, f"vip-name {vip.role}"),
            _text(vip.address, x + w - 15, y + 14, f"vip-address {vip.role}", text_anchor="end"),
        ]
        y += VIP
    return [_box(f"copy {copy.role}", x, top, w, y - top + 1), *parts], y + 1


def _meaning(sign: str, text: str, y: float) -> Markup:
    """Return a line of the legend; the kinds of replication are words on the copies, too."""
    role = sign.removeprefix("vip-")
    if role == sign:
        return _text(text, MARGIN, y, "soft small")
    shape = _box(f"vip {role}", MARGIN, y - 11, 28.0, 14.0)
    return group((shape, _text(text, MARGIN + 36, y, "soft small")), class_="i0")
