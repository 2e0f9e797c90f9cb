"""A throwaway primary and standby behind one loopback port, and the faults that clients meet: ``tuchanka try``."""
