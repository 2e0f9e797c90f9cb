"""Databases that move to another instance, or to another version, while they serve."""
