"""Servers that are only files, for clusters of systems that the test bed doesn't have.

A node is an overlay of this machine's root directory, in which tuchanka's scripts run unchanged. Patroni's
configuration reader and ``crm_simulate`` are the real programs; the daemons and PostgreSQL give prepared answers.
"""
