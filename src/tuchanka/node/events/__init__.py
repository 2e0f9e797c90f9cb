"""A node's event log: the kinds of events, the rules that find them in the journal, and their recorder."""
