"""What the live views say about two looks at a cluster."""

from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, look, primary, view
from tuchanka.cluster.changes import compare_findings, compare_primaries
from tuchanka.cluster.health import list_findings, list_service_findings
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports

HEALTHY = join_reports(CLUSTER, healthy())
LOST = join_reports(
    CLUSTER, {A: NodeReport("off", "absent"), B: look({**primary(), "standbys": {}}, crm=view("survivor.xml"))}
)


def compare(before, after) -> list[tuple[str, str]]:
    return [(change.text, change.tone) for change in compare_findings("tuchanka2", before, after)]


def test_a_machine_without_power_is_told_once_and_so_is_its_return():
    lost = list_findings(LOST, CLUSTER)
    assert (f"{A} is off", "bad") in compare((), lost)
    assert compare(lost, lost) == compare((), ()) == []
    assert compare(lost, ()) == [(f"no longer reported: {A} is off", "plain"), ("healthy again", "good")]


def test_another_number_is_no_news_but_another_problem_is():
    first, second, third = (
        list_service_findings({"depot": [line]}) for line in ("900 kB wait", "1.2 MB wait", "the KDC is down")
    )
    assert (compare(first, second), compare(second, third)) == ([], [("the KDC is down", "bad")])


def test_another_primary_is_told():
    assert [change.text for change in compare_primaries(HEALTHY, LOST)] == [f"the primary of krogan2: {A} → {B}"]
    assert compare_primaries(LOST, LOST) == []
