"""Reads an existing cluster's topology from its servers, and reports misconfigurations. Changes nothing."""
