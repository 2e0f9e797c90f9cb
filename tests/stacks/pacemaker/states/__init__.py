"""Tests of the states of a node, and a simulation that drives the shipped ``decide``."""
