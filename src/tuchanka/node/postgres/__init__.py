"""Operations on one PostgreSQL server, for a node's own programs and for the command line."""
