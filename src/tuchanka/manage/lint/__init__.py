"""The errors and warnings that ``tuchanka check`` reports about a topology. Pure."""
