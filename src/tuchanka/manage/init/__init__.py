"""The first topology of three servers: what they show, what the user is asked, and the files."""
