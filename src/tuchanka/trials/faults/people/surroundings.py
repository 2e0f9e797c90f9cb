"""What else a takeover needs than the standby's data, taken away: names, and shared memory.

The change has no effect while the primary is there, so each is tried with the loss of the primary after it.
"""

from tuchanka.trials.faults.people.mistakes import Mistake, faults_of

HOSTS = """\
[ -e /etc/hosts.people ] || { cp /etc/hosts /etc/hosts.people; sync /etc/hosts.people; }
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' "$(hostname)" > /etc/hosts
systemctl restart corosync-qdevice
sleep 5
"""
GIVE_BACK_HOSTS = "[ ! -e /etc/hosts.people ] || mv /etc/hosts.people /etc/hosts"

# Another program's cache, in a memory of a size that is filled in a moment.
FILL = """\
used=$(df --block-size=1M --output=used /dev/shm | tail -n 1)
mount -o "remount,size=$((used + 48))M" /dev/shm
cat /dev/zero > /dev/shm/tuchanka-people 2>/dev/null || true
sleep 5
"""

# The names are those that the server's processes have mapped; logind takes all files of a user.
REMOVE_SEGMENTS = """\
for pid in $(pgrep -P "$(head -n 1 "$data/postmaster.pid")"); do
    grep -o '/dev/shm/PostgreSQL[.0-9]*' "/proc/$pid/maps" || true
done | sort -u | xargs rm -f
"""

MISTAKES = (
    Mistake(
        name="hosts-rewritten",
        does="removes the other machines from /etc/hosts on a standby, as cloud-init does at boot",
        steps=(("standby", HOSTS),),
        undo=GIVE_BACK_HOSTS,
        restarts_daemon=True,
        alone="clients are not affected",
        then_primary="the standby is promoted, with the witness's vote",
        told=False,
        stack="pacemaker",
        proves="A failover does not depend on host name resolution.",
    ),
    Mistake(
        name="shm-full",
        does="fills /dev/shm on a standby",
        steps=(("standby", FILL),),
        undo="rm -f /dev/shm/tuchanka-people",
        alone="clients are not affected; an alarm names /dev/shm",
        then_primary="the standby is promoted, because pacemaker-watch has enlarged /dev/shm",
        stack="pacemaker",
        proves="A full /dev/shm does not prevent a failover.",
    ),
    Mistake(
        name="shm-removed",
        does="deletes the primary's files in /dev/shm, as logind does with RemoveIPC",
        steps=(("primary", REMOVE_SEGMENTS),),
        undo="true",
        alone="new connections fail until the next monitor restarts PostgreSQL",
        told=False,
        stack="pacemaker",
        proves="A server that rejects all connections for lack of its shared memory is restarted.",
    ),
)

FAULTS = faults_of(MISTAKES)
