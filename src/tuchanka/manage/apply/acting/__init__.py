"""Takes the steps of ``apply`` on the machines."""
