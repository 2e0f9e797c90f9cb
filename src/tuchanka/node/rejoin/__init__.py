"""The automatic rejoin: a node restores itself where no acknowledged commit is discarded, or says why not."""
