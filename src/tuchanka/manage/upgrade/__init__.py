"""Other servers take the place that clients know: those of a newer version, or of another instance."""
