"""Every command in every state of a VM and of its host (testing.md#the-simulator).

The main states are crossed with each other. The other states of the VM meet a member, and those of the host meet a VM that runs
or is off. Then come pairs of commands about one VM, 1 s apart, followed by nothing, a restart of the daemon, or the death of
the host. In the end everything is repaired but a dead host.

A new request, flag, state of a node, cause of a pause or shown state fails tests/scenarios/test_every_command.py until a case
has it. The timers are short, and each delay has its typical value: races are left to the random runs.
"""
