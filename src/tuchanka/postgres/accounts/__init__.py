"""What a directory says of people, and the roles that PostgreSQL has for them."""
