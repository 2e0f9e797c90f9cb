"""Runs the user's program as a client of a measurement, and records its attempts."""
