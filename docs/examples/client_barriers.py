"""Passes a barrier for one node, and then waits in vain for the other members at a second barrier.

It prints:
[1]
timeout
"""

from corolistener import client

with client.connect() as cluster:
    print(cluster.barrier("alone", count=1))
    try:
        cluster.barrier("all-members", timeout=0.2)
    except client.RequestRefused as refusal:
        print(refusal.code)
