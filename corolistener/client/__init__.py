"""A client library that gives programs on a node access to cluster membership, events and messages.

The library talks to the local daemon. It is synchronous, starts no thread, and uses only the standard library.
corolistener.client.aio offers the same API for asyncio. client.md describes guarantees and limits, and has more examples.

    from corolistener import client

    with client.connect() as cluster:
        print(cluster.quorate(), [node.name for node in cluster.nodes()])
        cluster.bind(11)
        cluster.send(11, b"hello")  # to the listener on port 11 of every member
        print(cluster.receive().data)

Sessions
    connect() is for root and the users in `[control] group`. connect_admin() is for root. Both return a Client.

Methods of a Client
    queries          info, quorate, nodes, node, status
    events           subscribe, events, next_event, reply_shutdown
    messages         bind, unbind, is_listening, listeners, send, flush, receive
    barriers         barrier
    select loops     fileno, dispatch
    admin            set_expected, set_votes, kill, leave, reload, set_debug
    quorum device    register_quorum_device, poll_quorum_device, unregister_quorum_device, quorum_device (all admin)

Shutdown
    Before this node leaves the cluster, each session that reads events is asked to vote. The program must answer TryShutdown
    with reply_shutdown(). A missing answer counts as a veto. To read events without voting, call subscribe(voter=False) first.

Errors
    RequestRefused   The daemon refused the request. `code` is stable, but the text may change. The session stays usable.
    ClientError      The session has ended, for example because the daemon restarts. Connect, subscribe and bind again.

Units
    Timeouts are in seconds; None means no timeout. Results identify nodes by id; arguments also accept node names.
    The attribute timeout_s of a Client is its timeout for an answer from the daemon.

libcman
    The library offers the same services as libcman. Each method's documentation names the equivalent libcman function.
"""

from corolistener.client.link import ClientError
from corolistener.client.records import (
    ConfigUpdate,
    Event,
    Info,
    Master,
    Message,
    Node,
    PortClosed,
    PortOpened,
    QuorumDevice,
    SendRefused,
    ShutdownCancelled,
    Slow,
    StateChange,
    TryShutdown,
)
from corolistener.client.session import Client, connect, connect_admin, connect_to_read
from corolistener.errors import RequestRefused

__all__ = [
    "Client",
    "ClientError",
    "ConfigUpdate",
    "Event",
    "Info",
    "Master",
    "Message",
    "Node",
    "PortClosed",
    "PortOpened",
    "QuorumDevice",
    "RequestRefused",
    "SendRefused",
    "ShutdownCancelled",
    "Slow",
    "StateChange",
    "TryShutdown",
    "connect",
    "connect_admin",
    "connect_to_read",
]
