"""The history of a run: the kinds of events, the facts of an audit, and reading and writing them."""
