"""Mutation testing: do the quick tests notice when a safety decision is changed?"""
