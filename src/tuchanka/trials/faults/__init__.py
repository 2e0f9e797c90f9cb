"""The catalogue of faults, with the functions that inject and heal each fault."""
