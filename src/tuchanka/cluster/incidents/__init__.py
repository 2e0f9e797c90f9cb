"""What the person on call is told: the state of the service, its events and their time line, and incidents. Pure."""
