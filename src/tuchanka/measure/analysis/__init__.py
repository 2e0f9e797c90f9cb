"""Computes each trial's outages, lost commits and verdict from the recorded events. Pure."""
