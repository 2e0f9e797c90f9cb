"""Turns a plan into the steps of ``apply``, or refuses it; ``order.py`` has the order. Pure."""
