"""Fault injection, and the campaigns that measure each fault."""
