"""Transactions of several sessions at once, and a history of what each saw: the ground for ``anomalies``."""
