"""Makes a reload safe that changes the ring's key or cipher (docs/decisions/0042).

Each corosync drops the old key two token rotations after the reload, without waiting for the others. A node that has missed
one message cannot switch to the new key, and by default it requests that message only after five rotations.
The ring then splits.
"""

from corolistener.coroconf.edit import remove, set_value
from corolistener.coroconf.tree import Document
from corolistener.coroconf.validate_totem import crypto

MISS_COUNT, AT_ONCE = "totem.miss_count_const", "1"
"""The number of token rotations after which corosync requests a missing message, and the value that a new key needs."""
ADVICE = f"{MISS_COUNT} is now {AT_ONCE}, or the new key or cipher could have split the ring; the next change may undo that"


def changes_crypto(before: Document, after: Document) -> bool:
    """Return whether corosync may encrypt or authenticate differently after it has reloaded `after`."""
    keys = ("totem.key", "totem.keyfile", "totem.crypto_model")
    return crypto(before) != crypto(after) or any(before.get(key) != after.get(key) for key in keys)


def prepared(before: Document, after: Document) -> Document:
    """Return `after` so that a ring that runs with `before` survives the reload."""
    return with_totem(after, MISS_COUNT, AT_ONCE) if changes_crypto(before, after) else after


def with_totem(document: Document, path: str, value: str | None) -> Document:
    """Return the document with this value of a setting in the section totem, or without the setting if `value` is None."""
    if value is not None:
        return set_value(document, document.sections("totem")[-1], path.removeprefix("totem."), value)
    entry = document.entry(path)
    return document if entry is None else remove(document, entry)
