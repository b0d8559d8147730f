"""Documents the JSON keys of the commands that replace cman_tool. cli/json_keys includes these entries."""

from corolistener.cli.common import render
from corolistener.cli.json_types import ARRAY, OBJECT, Key, Keys, Output

VERSIONS: Keys = {
    "version": Key("string", "Version of the daemon."),
    "protocol": Key("number", "Highest protocol level that this daemon supports."),
    "config_version": Key("number", "Version of the corosync.conf in effect."),
}
INFO: Keys = {
    **VERSIONS,
    "cluster": Key("string", "Name of the cluster."),
    "node": Key("number", "Id of this node."),
    "addresses": Key("array of string", "This node's ring addresses, one for each link."),
    "generation": Key("number", "Sequence number of corosync's ring; 0 without corosync."),
    "member": Key("boolean", "Whether this node is a member. False if it is disallowed."),
    "state": Key("string", "State of this node.", render.MEMBERSHIP),
    "quorate": Key("boolean", "Whether this partition has a quorum."),
    "members": Key("number", "Number of members, not counting disallowed nodes."),
    "votes": Key("number", "Votes in the ring, including those of the quorum device."),
    "node_votes": Key("number", "Votes of this node."),
    "expected": Key("number", "Expected votes."),
    "quorum": Key("number", "Votes that a quorum needs."),
    "master": Key("number or null", "Id of the master."),
    "flags": Key("array of string", "The flags that are set: two_node, disallowed, shutdown, panic."),
    "ports": Key("array of number", "Ports that programs on this node have bound."),
    "disallowed": Key("array of number", "Ids of the disallowed nodes."),
    "awaits": Key("object of string", "What each disallowed node is waiting for, keyed by node id.", render.AWAITS),
    "voteless": Key("array of number", "Ids of the members that have no vote."),
}
GONE = {"farewell": "it left gracefully", "lost": "it was lost or killed, or its daemon stopped answering"}
OUTPUTS = {
    "nodes": Output(
        ARRAY,
        {
            "id": Key("number", "Id of the node; 0 is the quorum device."),
            "name": Key("string", "Node name; may be empty."),
            "addresses": Key("array of string", "The node's ring addresses, one for each link."),
            "votes": Key("number", "The node's votes."),
            "expected": Key("number or null", "Expected votes of the ring. Null if the node is not in the ring."),
            "state": Key("string", "The node's state.", render.MEMBERSHIP),
            "incarnation": Key("number", "Sequence number of the ring when the node's daemon joined; 0 if absent."),
            "joined": Key("number or null", "When the node's daemon joined, in seconds since 1970 on that node's clock."),
            "leave_reason": Key("string or null", "Why the node left, if this daemon saw it leave.", GONE),
            "priority": Key("number", "The node's priority."),
            "role": Key("string", "master, slave, none or device."),
        },
    ),
    "services": Output(
        ARRAY,
        {
            "name": Key("string", "The name that the program has chosen; may be empty."),
            "pid": Key("number", "Process id of the program."),
            "uid": Key("number", "User id of the program."),
            "socket": Key("string", "client or admin."),
            "ports": Key("array of number", "The ports that the program has bound."),
            "subscribed": Key("boolean", "Whether the program receives events."),
            "voter": Key("boolean", "Whether a shutdown waits for the program's vote."),
        },
    ),
    "version": Output(OBJECT, VERSIONS),
    "convert": Output(
        OBJECT,
        {
            "corosync": Key("string", "Text of corosync.conf."),
            "settings": Key("string", "Text of corolistener.toml. It may contain passwords."),
            "notes": Key("array of string", "Human-readable notes on what was omitted or must be checked."),
        },
    ),
}
