"""The program patroni-guard: it hands over a primary that Patroni keeps although its node cannot write or fork.

``main`` and all that it imports run on the nodes, with the standard library alone. Nothing there needs a new process
or thread, because the node may be unable to start one.
"""
