"""Observes, compares and rehearses, and decides the steps of ``apply``."""
