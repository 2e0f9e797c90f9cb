"""The one way in which commands change a cluster: a list of tasks, their record, and a final verification."""
