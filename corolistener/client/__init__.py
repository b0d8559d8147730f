"""Membership, events and messages of the cluster, for programs on its nodes.

The library talks to the local daemon. It is synchronous, starts no thread, and uses only the standard library.
corolistener.client.aio is the same for asyncio. docs/client.md has the guarantees, the limits and more examples.

    from corolistener import client

    with client.connect() as cluster:
        print(cluster.quorate(), [node.name for node in cluster.nodes()])
        cluster.bind(11)
        cluster.send(11, b"hello")  # to the listener on port 11 of every member
        print(cluster.receive().data)

Sessions
    connect() is for root and the users in `[control] group`. connect_admin() is for root. Both return a Client.

Methods of a Client
    questions        info, quorate, nodes, node, status
    events           subscribe, events, next_event, reply_shutdown
    messages         bind, unbind, is_listening, listeners, send, flush, receive
    barriers         barrier
    select loops     fileno, dispatch
    admin            set_expected, set_votes, kill, leave, reload, set_debug
    quorum device    register_quorum_device, poll_quorum_device, unregister_quorum_device, quorum_device (all admin)

Shutdown
    A session that reads events votes when this node wants to leave. It must answer TryShutdown with reply_shutdown(), because
    silence counts as no. A program that only watches calls subscribe(voter=False) first.

Errors
    RequestRefused   The daemon has refused. `code` is stable, the text is for people. The session continues.
    ClientError      The session has ended, for example because the daemon restarts. Connect, subscribe and bind again.

Units
    Timeouts are seconds, and None waits without a limit. Results identify nodes by id; arguments also accept node names.

Source
    The services are those of libcman. Each method names its counterpart.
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
