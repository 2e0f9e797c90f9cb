"""Transactions that can't be put in any order: which there are, and the fewest that show it. Pure.

Healthy histories have no cycle at all, and one look at the graph's components, which is linear, tells so. Only inside
a component its sort is looked for, and the shortest example, for a limited time: what is wrong stands without it.
"""

from array import array
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from tuchanka.measure.analysis.transactions.dependencies import Anomaly, Dependencies, Kind

Edge = tuple[int, Kind]  # where it leads, and why
Graph = Mapping[int, list[Edge]]
Node = tuple[int, bool]  # and whether an UNSEEN has just led there

WRITES = frozenset({Kind.WROTE_AFTER, Kind.THROUGH})
READS = WRITES | {Kind.SAW}
ALL = READS | {Kind.UNSEEN}
EXAMPLES, STEPS = 200, 300_000
"""How many edges of a component are tried for a shorter example, and after how many steps no other one is."""


@dataclass(frozen=True, slots=True)
class Sort:
    """One sort of cycle: what its edges may be, and which of them each such cycle has.

    ``apart``: no two UNSEEN follow each other.
    """

    name: str
    edges: frozenset[Kind]
    has: Kind
    apart: bool = False


DIRTY_WRITE = Sort("G0", WRITES, Kind.WROTE_AFTER)
CIRCULAR = Sort("G1c", READS, Kind.SAW)
SKEW = Sort("G-single-item", READS, Kind.UNSEEN)
FORK = Sort("G-nonadjacent-item", ALL, Kind.UNSEEN, apart=True)
WRITE_SKEW = Sort("G2-item", ALL, Kind.UNSEEN)


def cycles(graph: Dependencies, transactions: int, kinds: frozenset[Kind]) -> Iterator[Anomaly]:
    """Yield the worst cycle of each sort in each component that edges of these kinds make.

    One that needs the clock is named after it, and only where none of its sort does without.
    """
    for part in _parts(graph, kinds):
        plain = list(_sorts(part, transactions, kinds - {Kind.LATER}))
        yield from plain
        if Kind.LATER in kinds:
            known = {one.name[:2] for one in plain}
            for one in _sorts(part, transactions, kinds):
                if one.name[:2] not in known:
                    yield Anomaly(f"{one.name}-realtime", one.cast)


def _parts(graph: Dependencies, kinds: frozenset[Kind]) -> list[Graph]:
    """Return what edges of these kinds connect in both directions, each part with all edges within."""
    edges = ((a, b) for a, b, kind in zip(graph.sources, graph.targets, graph.kinds, strict=True) if kind in kinds)
    knots = find_components(graph.nodes, edges)
    if not knots:
        return []
    belongs = {node: number for number, nodes in enumerate(knots) for node in nodes}
    parts: list[dict[int, list[Edge]]] = [defaultdict(list) for _ in knots]
    for a, b, kind in zip(graph.sources, graph.targets, graph.kinds, strict=True):
        part = belongs.get(a)
        if part is not None and part == belongs.get(b):
            parts[part][a].append((b, Kind(kind)))
    return list(parts)


def _sorts(part: Graph, transactions: int, kinds: frozenset[Kind]) -> Iterator[Anomaly]:
    """Yield the worst cycle of writes and reads, and the worst one in which something wasn't seen."""
    for sort in (DIRTY_WRITE, CIRCULAR):
        if sort.has in kinds and _knots(part, sort, kinds):
            yield Anomaly(sort.name, _example(part, transactions, sort, kinds))
            break
    if Kind.UNSEEN not in kinds:
        return
    if any(apart for knot in _knots(part, FORK, kinds) for _, apart in knot):
        cast = _example(part, transactions, SKEW, kinds)
        yield Anomaly(SKEW.name, cast) if cast else Anomaly(FORK.name, _example(part, transactions, FORK, kinds))
    elif cast := _example(part, transactions, WRITE_SKEW, kinds):
        yield Anomaly(WRITE_SKEW.name, cast)


def _next(part: Graph, node: Node, sort: Sort, kinds: frozenset[Kind]) -> Iterator[Node]:
    """Yield where a way of this sort may go on."""
    number, unseen = node
    for other, kind in part.get(number, ()):
        if kind not in kinds or (kind not in sort.edges and kind != Kind.LATER):
            continue
        if kind == Kind.THROUGH:
            yield other, unseen
        elif kind != Kind.UNSEEN or not sort.apart:
            yield other, False
        elif not unseen:
            yield other, True


def _knots(part: Graph, sort: Sort, kinds: frozenset[Kind]) -> list[list[Node]]:
    """Return the nodes from which ways of this sort lead back."""
    nodes: list[Node] = [(node, False) for node in part]
    numbers = {node: number for number, node in enumerate(nodes)}
    edges: list[tuple[int, int]] = []
    for number, node in enumerate(nodes):  # the list grows by each node that is reached
        for other in _next(part, node, sort, kinds):
            if other not in numbers:
                numbers[other] = len(nodes)
                nodes.append(other)
            edges.append((number, numbers[other]))
    return [[nodes[number] for number in found] for found in find_components(len(nodes), edges)]


def find_components(nodes: int, edges: Iterable[tuple[int, int]]) -> list[list[int]]:
    """Return the strongly connected components of more than one node, by Tarjan's algorithm without recursion."""
    # The edges of a node are a linked list in arrays: lists of integers would take five times the memory.
    next_edge, following, targets = array("i", [-1]) * nodes, array("i"), array("i")
    for edge, (source, target) in enumerate(edges):
        following.append(next_edge[source])
        targets.append(target)
        next_edge[source] = edge
    low = array("i", [0]) * nodes  # the least height of the stack that a node reaches; 0 before its visit
    components = []
    for root in (node for node in range(nodes) if not low[node]):
        path, stack, low[root] = [root], [root], 1
        while path:
            node = path[-1]
            if (edge := next_edge[node]) < 0:
                path.pop()
                if stack[start := low[node] - 1] == node:
                    component, stack[start:] = stack[start:], []
                    for member in component:
                        low[member] = nodes + 1
                    if len(component) > 1:
                        components.append(component)
            elif reached := low[target := targets[edge]]:
                low[node], next_edge[node] = min(low[node], reached), following[edge]
            else:  # the edge is taken again when the search returns
                path.append(target)
                stack.append(target)
                low[target] = len(stack)
    return components


def _example(part: Graph, transactions: int, sort: Sort, kinds: frozenset[Kind]) -> tuple[int, ...]:
    """Return the fewest transactions that were found to make a cycle of this sort; none where there is none."""
    closing = [(a, b) for a, edges in part.items() for b, kind in edges if kind == sort.has]
    best: list[int] = []
    steps = 0
    for source, target in closing[:: max(1, len(closing) // EXAMPLES)]:
        way, taken = _way(part, (target, sort.apart), source, sort, kinds, transactions, len(best))
        cast = [node for node in way if node < transactions]
        if cast and (not best or len(cast) < len(best)):
            best = cast
        steps += taken
        if steps > STEPS or len(best) == 2:
            break
    return tuple(best)


def _way(
    part: Graph, start: Node, goal: int, sort: Sort, kinds: frozenset[Kind], transactions: int, most: int
) -> tuple[list[int], int]:
    """Return the way with the fewest transactions, if it has fewer than ``most``, and how many steps that took.

    Places that are no transaction cost nothing: what leads through them is looked at first.
    """
    before: dict[Node, Node | None] = {start: None}
    queue = deque([(start, int(start[0] < transactions))])
    done: set[Node] = set()
    while queue:
        node, cost = queue.popleft()
        if node in done:
            continue
        done.add(node)
        if node[0] == goal and not (sort.apart and node[1]):
            way: list[int] = []
            at: Node | None = node
            while at is not None:
                way.append(at[0])
                at = before[at]
            return way[::-1], len(done)
        if most and cost >= most:
            continue
        for other in _next(part, node, sort, kinds):
            if other in done:
                continue
            if other[0] < transactions:
                if other not in before:
                    before[other] = node
                    queue.append((other, cost + 1))
            else:
                before[other] = node
                queue.appendleft((other, cost))
    return [], len(done)
