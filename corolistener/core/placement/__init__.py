"""Decides which nodes can take a VM, and selects one of them. Used by relocation, migration and `plan --lose`.

No proof depends on this package: a bad choice only costs time or room. docs/guide/placement.md has the user's view.

- `planner` places VMs greedily. `constraints` exclude nodes, and `scoring` ranks the rest. `inputs` builds its input.
- `losses` and `reserve` find out whether any N nodes can be lost, on a snapshot (`layout`).
- `balance` plans voluntary moves. It tries them out on the planner's `account`, so it needs no second copy of a constraint.

A missing need is certain, and excludes a node. A failed trial start (effects/vm/trial) may be wrong, so the planner runs a
second time without the trials, for the VMs that are left. These VMs take no room from those that `plan` has promised.
`plan` and `[vms] tolerate` do not count on such an attempt. Voluntary moves, and moves that stop the VM, do not make one.
No node is fenced only for such an attempt: a timeout gives the proof.
"""
