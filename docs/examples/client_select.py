"""Waits for a message in a select loop. The session's descriptor is readable exactly when dispatch() has work.

It prints:
b'ping' True
"""

import select

from corolistener import client

with client.connect() as cluster:
    cluster.bind(13)
    cluster.send(13, b"ping")
    select.select([cluster], [], [])
    cluster.dispatch(lambda message: print(message.data, cluster.quorate()))
