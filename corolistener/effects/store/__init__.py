"""The store: the history of events, for people and their programs. No decision reads it. Only this package uses SQLAlchemy."""
