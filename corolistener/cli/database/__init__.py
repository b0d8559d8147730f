"""The command `database`: the PostgreSQL servers that move with the master."""
