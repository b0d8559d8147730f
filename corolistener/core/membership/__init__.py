"""Decides which nodes are members of the cluster. Covers daemon processes, Hello messages, the view and the lease.

| word | means |
|---|---|
| group | the CPG group of the daemons. A node can be in the ring without being in the group |
| peer | any other node, although `Group.peers` includes this node |
| state exchange, round | every daemon sends its state in a *Hello*, and all form the same view from these Hellos |
| pending | a node in the ring whose daemon has just left, and may return within `restart_ms` |
| absent | a node whose daemon was declared silent. It counts as lost until it sends a Hello |
| disallowed | quarantined, as cman calls it |
| line | the epoch, in messages |
"""
