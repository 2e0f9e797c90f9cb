"""Machines that run commands: servers by SSH, and the providers of labs."""
