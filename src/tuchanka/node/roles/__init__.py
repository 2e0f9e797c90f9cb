"""Synchronizes PostgreSQL roles with the users and groups of an LDAP directory."""
