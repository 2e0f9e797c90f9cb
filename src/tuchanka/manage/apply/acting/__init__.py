"""The operations on machines that the steps of ``apply`` share."""
