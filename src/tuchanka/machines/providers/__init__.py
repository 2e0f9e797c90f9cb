"""The providers that create and control a lab's machines: containers and virtual machines."""
