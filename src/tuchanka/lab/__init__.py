"""Holds ``pipe``, which users' SSH configurations start by this name."""
