#!/bin/sh
# How the nodes of the cluster tuchanka2 are fenced. Run it once, on any node, after 00-cluster.sh.
# With CIB=FILE it changes that file instead of the live cluster.
set -eu
pcs() { command pcs ${CIB:+-f "$CIB"} "$@"; }

# The first level: the other node of a synchronous pair can no longer acknowledge a commit.
pcs stonith create commit-fence-tuchanka2a fence_commits instances=krogan2 \
    pcmk_host_list=tuchanka2a pcmk_reboot_action=off pcmk_action_limit=-1 \
    pcmk_off_retries=1 pcmk_reboot_retries=1 pcmk_off_timeout=5s pcmk_reboot_timeout=5s \
    op monitor interval=600s on-fail=ignore
pcs constraint location commit-fence-tuchanka2a avoids tuchanka2a
pcs stonith create commit-fence-tuchanka2b fence_commits instances=krogan2 \
    pcmk_host_list=tuchanka2b pcmk_reboot_action=off pcmk_action_limit=-1 \
    pcmk_off_retries=1 pcmk_reboot_retries=1 pcmk_off_timeout=5s pcmk_reboot_timeout=5s \
    op monitor interval=600s on-fail=ignore
pcs constraint location commit-fence-tuchanka2b avoids tuchanka2b

# The nodes' own watchdogs: a node that is lost, or is told to, stops feeding its own.
pcs stonith create watchdog fence_watchdog pcmk_host_list=tuchanka2a,tuchanka2b

# What is tried first, and what comes where that fails. (A configuration in a file has no nodes yet.)
pcs stonith level add ${CIB:+--force} 1 tuchanka2a commit-fence-tuchanka2a
pcs stonith level add ${CIB:+--force} 2 tuchanka2a watchdog
pcs stonith level add ${CIB:+--force} 1 tuchanka2b commit-fence-tuchanka2b
pcs stonith level add ${CIB:+--force} 2 tuchanka2b watchdog
