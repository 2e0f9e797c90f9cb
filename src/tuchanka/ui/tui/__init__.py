"""Live terminal views. Each receives its data as arguments, so it can be tested without a machine."""
