"""What transactions saw of each other: histories of them, and which promises of a database they break."""
