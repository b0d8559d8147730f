"""Derives states and incidents from what the daemon has decided and logged.

No decision about a VM reads any of this.

- Every member tracks every incident, so the record survives its first master.
- `chronicle` records changed answers and actions, so `why --at` need not guess from texts. Replaying journals instead would
  mean keeping every heartbeat, and a newer core may decide differently.
- With thousands of VMs, a state that lasts a few seconds can be missing from the record.
"""
