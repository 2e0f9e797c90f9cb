"""What is added to the stock stack on the nodes: plain programs, each optional (docs/reference/failover.md)."""
