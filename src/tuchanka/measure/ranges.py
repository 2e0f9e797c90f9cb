"""Whole numbers as closed ranges, for what is numbered without many gaps. Pure."""

from collections.abc import Iterable, Sequence

Range = tuple[int, int]


def to_ranges(numbers: Iterable[int]) -> tuple[Range, ...]:
    """Return the numbers as closed ranges, in order."""
    return joined((number, number) for number in numbers)


def numbers_in(ranges: Iterable[Sequence[int]]) -> frozenset[int]:
    """Return every number of closed ranges."""
    return frozenset(number for first, last in ranges for number in range(first, last + 1))


def joined(ranges: Iterable[Sequence[int]]) -> tuple[Range, ...]:
    """Return the closed ranges sorted, with those that touch or overlap merged."""
    merged: list[Range] = []
    for first, last in sorted((pair[0], pair[1]) for pair in ranges):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last))
        else:
            merged.append((first, last))
    return tuple(merged)


def without(ranges: Iterable[Range], others: Sequence[Range]) -> tuple[Range, ...]:
    """Return the closed ``ranges`` minus ``others``; both must be sorted and free of overlaps."""
    left: list[Range] = []
    for low, last in ranges:
        first = low
        for begin, end in others:
            if end < first or begin > last:
                continue
            if begin > first:
                left.append((first, begin - 1))
            first = end + 1
        if first <= last:
            left.append((first, last))
    return tuple(left)


def length(ranges: Iterable[Range]) -> int:
    """Return how many numbers are in closed ranges."""
    return sum(last - first + 1 for first, last in ranges)
