"""The operations on clusters, which commands, faults and campaigns share.

An operation takes a deployment and a request, reports its steps to a ``Progress``, and returns a result. It prints
nothing. If the user must confirm first, ``plan_…`` returns the plan, and another function carries it out.
An operation that takes a ``Deployment`` needs no power switch and no snapshots.
"""
