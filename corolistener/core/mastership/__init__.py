"""Elects the master and manages its duties (address, locks, service). Tracks former masters that may still hold duties.

| word | means |
|---|---|
| acting | master with a lease |
| duty | what only an acting master has: address, database, service lock, service, relocated lock |
| possible holder | a node that may still run the service; in messages `claims` |
| unattended | a possible holder for which a timeout is no proof that the service has stopped |
"""
