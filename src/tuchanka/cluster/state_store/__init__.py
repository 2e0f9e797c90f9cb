"""The typed records of a state folder. No other package opens their files."""
