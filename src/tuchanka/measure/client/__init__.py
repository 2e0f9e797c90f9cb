"""The client of PostgreSQL that everything measures with, in a lab or anywhere: libpq, deadlines, beats."""
