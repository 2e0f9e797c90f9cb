"""What is added to the stock stack on the nodes: plain programs, each optional (see README.md)."""
