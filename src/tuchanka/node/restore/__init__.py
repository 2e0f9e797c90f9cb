"""The restore of a failed copy, the ranking at a cold start, and the start at boot; tuchanka runs the same code."""
