"""The keeper: a small process beside the daemon that ends the service at its deadline (safety rule 4), and holds the VMs.

A timeout proves that the service has ended only if something ends it, and the daemon may be the part that has failed. systemd's
`BindsTo=` would stop the service at every restart of the daemon. A ledger row for the service's node would need a proof for
every move, and end failover without fencing. The price of a deadline: a daemon that is away for longer than lease + grace loses
its service.

No thread of the keeper waits for another. The keeper runs one real-time priority above the daemon. A daemon that fails after an
update imports again and again, and on one core each step of a feed would wait for its time slice of 100 ms.
"""
