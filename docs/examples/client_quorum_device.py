"""Registers a quorum device, and votes once. A real one polls every second, and never votes on both sides of a split.

It prints:
True
"""

from corolistener import client

with client.connect_admin() as admin:
    admin.register_quorum_device("tie-breaker", votes=1)
    while not admin.poll_quorum_device(1 in admin.quorum_device().members):  # votes for the side of node 1
        pass
    print(admin.quorum_device().voting)
    admin.unregister_quorum_device()
