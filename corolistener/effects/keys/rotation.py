"""Performs the steps of a key rotation (`config keygen --rotate`) on one node. Blocks.

Every step is idempotent, and stores its result on disk, so a rotation can be resumed after any crash. All nodes finish a step
before any node starts the next step. So each node always accepts the key and the certificate that any other node uses.

corosync reads the key file at every reload, so replacing it node by node could split the ring. The steps are:

    step         files                                          ring  pull and TLS use  and accept
    offer        authkey.next is written                        old   old               both
    transaction  corosync.conf gets `keyfile: authkey.next`     new   old               both
    switch       authkey is replaced; kept as authkey.previous  new   new               both
    transaction  `keyfile` is removed from corosync.conf        new   new               both
    retire       authkey.previous and authkey.next are deleted  new   new               new

Each transaction waits for the end of its probation, because a later rollback would split the ring. A key exchange would not
hide the new key from a holder of the old one, who can join the ring.
"""

import threading
from collections.abc import Sequence
from pathlib import Path
from typing import assert_never

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import Document, parse
from corolistener.coroconf.validate_totem import crypto
from corolistener.effects.keys import certificates, keys
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.ids import NodeId
from corolistener.wire.pull import Key, Rotation, Step

KEYFILE = "totem.keyfile"
AGAIN = "`corolistener config keygen --rotate`"


def corosync_key_path(document: Document) -> Path | None:
    """Return the file from which corosync reads its key; None if it needs no key."""
    return None if crypto(document) == ("none", "none") else Path(document.get(KEYFILE) or keys.AUTHKEY)


class Keyring:
    """The shared keys of the node `me`, reloaded after each key rotation step. The constructor can raise ConfigError.

    - `conf`: the path of the node's corosync.conf.
    - `keys`: the keys in use.
    - `valid`: the secrets that are accepted in requests from other nodes.
    - `rotating`: True while a rotation is in progress.
    """

    def __init__(self, paths: Sequence[Path], conf: Path, me: NodeId) -> None:
        self._paths = paths
        self._conf = conf
        self._me = me
        self._turn = threading.Lock()
        self._load_keys()

    def _load_keys(self) -> None:
        self.keys: tuple[Key, ...] = keys.load_keys(self._paths)
        self.valid = keys.read_valid_keys(self._paths)
        self.rotating = keys.is_rotating(self._paths)

    def perform_rotation_step(self, rotation: Rotation) -> None:
        """Perform one step of a key rotation.

        Raises RequestRefused if this node's files are in the wrong state for the step. Also raises ConfigError or EffectError.
        """
        with self._turn:
            try:
                self._check_and_apply_step(rotation)
            finally:
                self._load_keys()

    def _check_and_apply_step(self, rotation: Rotation) -> None:
        document = parse(Versions(self._conf).read_bytes(), str(self._conf))
        made = certificates.managed_credentials()
        new = {path: key for path in self._paths for key in rotation.keys if key.name == keys.key_role(path) and path.exists()}
        for path, key in new.items():
            if why := _why_step_is_rejected(rotation.step, path, key, corosync_key_path(document)):
                raise RequestRefused("rotation", why)
        if rotation.step is Step.CHECK:
            return
        for path, key in new.items():
            if rotation.step is Step.OFFER:
                keys.offer_new_key(path, key)
            elif rotation.step is Step.SWITCH:
                keys.switch_to_new_key(path, key)
            else:
                keys.retire_other_keys(path)
        me = read_facts(document).node(self._me)
        self._renew_certificates(made, me.addresses if me is not None and rotation.step is Step.SWITCH else ())

    def _renew_certificates(self, made: Sequence[certificates.Credentials], addresses: Sequence[str]) -> None:
        for each in made:
            certificates.write_tls_files(each, self._paths, addresses)
        if certificates.LIBVIRT in made:
            certificates.reload_in_libvirt()


def _why_step_is_rejected(step: Step, path: Path, key: Key, ring: Path | None) -> str:
    """Return why this rotation step is rejected for the key at `path`, or "". `ring` is the key file that corosync reads."""
    offered = keys.read_offered_key(path)
    if offered not in (None, key.secret):
        return f"another rotation is not finished there: type {AGAIN} on that node"
    switched = keys.load_key([path]) == key.secret
    match step:
        case Step.CHECK | Step.OFFER:
            return ""
        case Step.SWITCH:
            if offered is None:
                return "it was not offered the new key"
            return "its corosync.conf still has the old key" if ring == path and not switched else ""
        case Step.RETIRE:
            if not switched:
                return "it still uses the old key"
            return f"its corosync.conf still names {ring}" if ring == keys.next_key_path(path) else ""
        case _:
            assert_never(step)
