"""Optional services: the packages, files and settings that each adds to machines and instances. Pure."""
