"""Runs the keepers and the cold start of a synchronous pair in a simulated world.

``python -m tests.stacks.pacemaker.pair.simulation --help`` says how to search, and how to replay a seed.
"""
