"""Finds isolation anomalies and lost commits in a recorded history of transactions."""
