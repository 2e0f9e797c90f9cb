"""The programs that observe a machine beside the nodes, and that record what ages on every machine."""
