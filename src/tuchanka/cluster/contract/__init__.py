"""The interfaces that a stack implements."""
