"""From servers that have a cluster to its topology, and to what is wrong there. Nothing is changed."""
