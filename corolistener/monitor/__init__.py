"""The web page and the metrics: an unprivileged process of its own, which reads the daemon's client socket.

So no HTTP parser runs as root or beside the heartbeats. Tornado and Jinja work with every supported Python, and Tornado has TLS
and limits on requests. Pages are rendered on the server and polled, so there is one renderer and no state per client. They load
nothing from other servers. The token is a password of HTTP authentication, which needs no session.

The process can read neither the event store nor the cluster's key. So the daemon runs `corolistener incident` and `why` for it,
one at a time. In a thread, merging the events of many nodes would take the interpreter from the heartbeats.
"""
