"""Plays every short sequence of ordinary events in the simulator, and judges by the machines alone (testing.md#the-simulator).

The clusters are a pair and three nodes: plain, with fence agents, and with isolation. Each host has one cable and one VM.
`pair-mirrored` has mirrors and qnetd. `third-mirrored` is the README's mirrored cluster, and in `third-master` its third node
begins as master. `events` and `daemons` have what can happen.

An event waits until the cluster is quiet, or is *hasty* (`+`), and comes 3 s after the one before. Sequences of two events are
played at both paces, and longer ones at a pace that their checksum chooses. Hosts may stay off.

The tests play those of up to two events, with a sixth of the README's long timeouts. scripts/sequences plays longer ones.
"""
