"""Renders a recorded history as a report: console, HTML, Markdown, JUnit and JSON. Pure."""
