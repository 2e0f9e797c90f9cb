"""What differs between a topology and its machines (``plan``), and changing that while they serve (``apply``)."""
