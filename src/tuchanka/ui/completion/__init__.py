"""Shell completion. It runs on every Tab, so it imports almost nothing."""
