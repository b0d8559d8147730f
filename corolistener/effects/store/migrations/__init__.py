"""Alembic migrations of the store's schema. For a new version, add a file to `versions` and update `HEAD` in store/record."""
