"""The link watch of a node with two networks, which the event recorder runs; see docs/setups.md#two-networks."""
