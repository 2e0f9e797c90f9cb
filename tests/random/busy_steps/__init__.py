"""What administrators do to a busy cluster whose standby lags, with tuchanka and without it."""
