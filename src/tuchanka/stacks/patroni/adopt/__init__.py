"""A Patroni cluster that tuchanka did not create: reading its configuration, and operating it as it is."""
