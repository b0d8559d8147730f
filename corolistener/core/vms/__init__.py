"""The VM instances on this node (observed state, desired state and next operation), and the node's watchdog.

| word | means |
|---|---|
| target, operation | what an instance should be; the next step toward that. The target of a move is a node |
| label | metadata that the daemon writes on an instance: its generation, and why it is suspended |
| unadmitted | an instance that must stay suspended |
| rogue | an instance that a user has started, although the VM belongs on another node |
| foreign | an instance that the cluster does not manage, and must not touch |
| exhausted | a node does not start a VM again in this generation, so another node may |
| belongings | a VM's UEFI variables, TPM state, and records of snapshots and checkpoints |
"""
