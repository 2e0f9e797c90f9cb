"""Observes a deployment, and compares it with a topology."""
