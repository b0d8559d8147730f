"""The event history for operators and their tools. Cluster decisions never depend on it. Only this package uses SQLAlchemy."""
