"""SQL that says whether a standby streams. The daemons import it, so this module imports nothing."""

# A WAL receiver is "streaming" before the primary has accepted it; until the first message its two times are equal.
# An idle primary sends nothing for a while, but then the receiver waits in its main loop.
STREAMS = """exists (select from pg_stat_wal_receiver where status = 'streaming'
 and (last_msg_send_time <> last_msg_receipt_time or last_msg_receipt_time < now() - interval '2 s'
   and pid in (select pid from pg_stat_get_activity(null) where wait_event = 'WalReceiverMain')))"""
