"""What runs on the nodes. It imports only the standard library and ``base``."""
