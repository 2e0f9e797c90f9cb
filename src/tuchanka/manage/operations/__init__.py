"""What can be done with clusters, once for commands, faults and campaigns.

A function takes a lab and a wish, tells its steps to a ``Progress``, and returns a result; it prints nothing.
Where the user must confirm first, ``plan_…`` returns what would be done, and another function does that.
What takes a ``Deployment`` needs no power switch and no snapshots.
"""
