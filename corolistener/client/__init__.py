"""A client library that gives programs on a node access to cluster membership, events and messages.

The library talks to the local daemon. It is synchronous, starts no thread, and uses only the standard library.
corolistener.client.aio offers the same API for asyncio. docs/reference/client.md has more examples.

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

Messages
    Each port has at most one listener on a node. Nodes that stay in the same partition receive messages, PortOpened and
    PortClosed in the same order, across all ports. Messages are also delivered without quorum. They are not stored: a node
    never gets a message that was sent while it was unreachable or had no listener. Only a reply proves that it has arrived.

    If a listener is killed, PortClosed follows its last message at once. If its node dies, PortClosed comes when corosync
    detects that. If its daemon hangs, the node leaves the members and listeners() first, and PortClosed comes when that daemon
    exits. The ports of a disallowed node are closed, and reopen when the node is admitted again.

Events
    Events report changes only: subscribe first, and then ask for the present state. The subclasses of Event describe them.
    SendRefused and Slow need no subscription.

Barriers
    With `count`, a barrier also waits for nodes that have not joined yet. If a member dies or leaves, or its daemon exits, all
    waiting calls fail with member-lost. If a program exits or times out, the others continue to wait. If the last node arrives
    at that same moment, they may still pass.

Quorum device
    After each change of the ring, corosync blocks until the next poll. Base the vote on quorum_device().members, because
    nodes() shows the new ring only after the poll. The first yes after a change is ignored, because the program may have chosen
    it before. The registration lasts until corosync exits.

Shutdown
    Before this node leaves the cluster, each session that reads events is asked to vote. The program must answer TryShutdown
    with reply_shutdown(). A missing answer counts as a veto. To read events without voting, call subscribe(voter=False) first.

Errors
    RequestRefused   The daemon refused the request. `code` is stable, but the text may change. The session stays usable.
    ClientError      The session has ended, for example because the daemon restarts. Connect, subscribe and bind again.

Units
    Timeouts are in seconds; None means no timeout. Results identify nodes by id; arguments also accept node names.
    The attribute timeout_s of a Client is its timeout for an answer from the daemon.

Limits
    Each class of clients has a budget, and waits when it is used up:

                                admin socket    root on the client socket    other users
    connections                 128             2,048                        2,048; 1,280 for each user
    time of the daemon's loop   no limit        25 %                         10 %
    one request                 1 MiB           96 KiB                       96 KiB
    unread data of a session    32 MiB          32 MiB                       8 MiB
    buffers of all sessions     128 MiB         64 MiB                       16 MiB

    A busy ring slows senders down, but a slow listener does not. If a session's socket is full, the daemon queues its events.
    At 128 events, or too much data, it ends the session and logs `control-slow`. At half of that, it sends Slow. The library
    keeps up to 256 MiB that arrive during other calls. On a path that silently drops large packets, a large message stalls
    the ring.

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
