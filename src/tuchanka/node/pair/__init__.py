"""The keeper of a synchronous pair: a program on each node that decides which copy may commit without the other.

README.md describes the protocol, and tests/stacks/pacemaker/pair/model.py checks it exhaustively.
"""
