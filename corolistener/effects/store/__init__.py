"""The event history for operators and their tools. Cluster decisions never depend on it. Only this package uses SQLAlchemy.

Commits do not wait for the disk, which the ledger needs, so a power loss takes the last seconds. Events reach PostgreSQL
through the local file, because writing directly would need two paths with a gap between them. `events` asks the other
daemons, so each node can keep its own file. A dead node's events are then missing until it is back.
"""
