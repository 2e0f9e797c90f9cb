"""Real applications on declared databases."""
