"""The PostgreSQL client of all measurements: libpq connections with deadlines, and test writes."""
