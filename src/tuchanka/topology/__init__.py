"""Loads and validates a TOML file as a frozen ``Topology``. Pure, except for reading the file."""
