"""Commands wait for a slow node of a running cluster, and not for a node that is frozen or off."""

from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

# Delays the probes of commands beyond their first timeouts. The cluster's own processes are in other control groups.
SLOW_DOWN = """
cd /usr/local/bin
cat > timeout <<'END'
#!/bin/sh
case $1 in [0-9]*) grep -q /exec/ /proc/self/cgroup ;; *) false ;; esac || exec /usr/bin/timeout "$@"
limit=$1; shift
exec /usr/bin/timeout "$limit" sh -c 'sleep 3.5; exec "$@"' slow "$@"
END
printf '#!/bin/sh\\nsleep 3.5\\n' > true
chmod 755 timeout true
"""


@pytest.mark.parametrize("text", [RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def test_a_slow_standby_takes_over_and_a_lost_node_is_not_waited_for(
    watched: Watched, tmp_path: Path, text: str
) -> None:
    assert watched
    with start_pair(text, tmp_path) as lab:
        old, new = lab.primary, lab.standby
        lab.execute(new, "sh", "-ec", SLOW_DOWN)
        assert f"{new} is alive but slow" in lab.run("switchover", "krogan2", seconds=UP_S).stderr
        assert lab.sql(new, "select pg_is_in_recovery()") == "f"
        lab.run("plan", seconds=UP_S)
        lab.execute(new, "rm", "/usr/local/bin/timeout", "/usr/local/bin/true")

        lab.freeze(old)
        frozen = lab.run("status", status=1)
        lab.run("power-off", old)
        off = lab.run("status", status=1)
        assert f"{old} is alive" not in frozen.stderr + off.stderr
