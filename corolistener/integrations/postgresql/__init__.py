"""Controls the PostgreSQL server of this node. vmmgr_hooks/database describes the contract, and starts `hook`.

A promotion imports little: no `subprocess`, `pathlib` or `dataclasses`. `kill` does not even need psycopg2.
"""
