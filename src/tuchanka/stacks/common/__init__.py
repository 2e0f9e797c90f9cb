"""Code that both stacks share."""
