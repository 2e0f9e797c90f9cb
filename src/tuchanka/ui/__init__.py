"""The user interfaces: command line, terminal views, live page, reports and diagrams."""
