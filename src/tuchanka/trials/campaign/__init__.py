"""Plans a series of trials, runs them, and records their history."""
