"""The long tests: the record of their runs, when a pass expires, and the runner."""
