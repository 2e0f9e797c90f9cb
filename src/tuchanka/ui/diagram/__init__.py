"""Draws a cluster as SVG, from its topology (``plan``) or from its current state (``live``)."""
