"""A cluster that tuchanka did not create, read from its configuration. Pure."""
