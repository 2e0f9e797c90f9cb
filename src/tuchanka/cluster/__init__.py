"""A running cluster of either stack: its state, health, changes and alarms."""
