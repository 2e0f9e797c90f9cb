"""The command line: reads arguments, calls the API, and prints the result."""
