"""Keeps the ring from splitting when a reload changes its key or cipher (effects/keys/rotation).

Each corosync drops the old key two token rotations after the reload, without waiting for the other nodes. A node that has
missed a message cannot switch to the new key until the message is retransmitted. By default, the node requests the
retransmission only after five rotations. By then the other nodes have dropped the old key, and the ring splits.
"""

from corolistener.coroconf.edit import remove, set_value
from corolistener.coroconf.tree import Document
from corolistener.coroconf.validate_totem import crypto

MISS_COUNT = "totem.miss_count_const"
AT_ONCE = "1"
"""MISS_COUNT is the name of a corosync setting: the number of token rotations before a missing message is requested again.
While the encryption key changes, this setting must have the value AT_ONCE."""
ADVICE = f"{MISS_COUNT} is now {AT_ONCE}, so that the new key or cipher does not split the ring; you may set it back"


def changes_crypto(before: Document, after: Document) -> bool:
    """Return whether reloading the file `after` may change corosync's encryption or authentication."""
    keys = ("totem.key", "totem.keyfile", "totem.crypto_model")
    return crypto(before) != crypto(after) or any(before.get(key) != after.get(key) for key in keys)


def prepared(before: Document, after: Document) -> Document:
    """Return the new file `after`. If the key or cipher differs between `before` and `after`, set miss_count_const to 1.

    Without this setting, reloading the new file could split the ring.
    """
    return with_totem(after, MISS_COUNT, AT_ONCE) if changes_crypto(before, after) else after


def with_totem(document: Document, path: str, value: str | None) -> Document:
    """Return the document with the totem setting `path` set to `value`. A value of None removes the setting."""
    if value is not None:
        return set_value(document, document.sections("totem")[-1], path.removeprefix("totem."), value)
    entry = document.entry(path)
    return document if entry is None else remove(document, entry)
