# shellcheck shell=sh
# Waits until a standby without a stream has ended its replay, and fails if the server exits. No login is needed: the
# startup process sleeps without a child only while it waits for WAL, or is paused. One such look may be chance.
# Argument: the data directory.
postmaster=$(head -n 1 "$1/postmaster.pid") sleeps=0
while [ $sleeps -lt 10 ]; do
    startup=$(pgrep --parent "$postmaster" --full '^postgres: (.*: )?startup\b') || exit
    if grep -qs '^State:.S' "/proc/$startup/status" && ! pgrep --parent "$startup" >/dev/null; then
        sleeps=$((sleeps + 1))
    fi
    sleep 0.05
done
