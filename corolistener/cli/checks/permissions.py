"""Security checks: files that root uses must be writable only by root, and ring and migration traffic must be encrypted."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from shlex import quote

import corolistener
from corolistener.cli.checks.findings import ERROR, OK, WARNING
from corolistener.cli.checks.vms import libvirt_hook_path
from corolistener.cli.common.libvirt_defaults import QEMU_CONF
from corolistener.coroconf.tree import Document
from corolistener.coroconf.validate_totem import crypto
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.state import directories
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import ConfigError
from corolistener.host import trust
from corolistener.host.hypervisor import libvirt_conf
from corolistener.settings.schema import Settings

PKI = "/etc/pki/qemu"
PKI_MIGRATE = "/etc/pki/libvirt-migrate"
CERTIFICATES = ("ca-cert.pem", "server-cert.pem", "server-key.pem", "client-cert.pem", "client-key.pem")
Said = tuple[str, str, str, str]
"""A finding as the tuple (level, topic, text, path). `path` is "" if the finding is not about a file."""


def check_security(settings: Settings, document: Document | None) -> Iterator[Said]:
    """Yield all security findings for this node. `document` is the parsed corosync.conf, or None if it cannot be read."""
    yield from _check_program_permissions(settings)
    yield from _check_daemon_paths(settings)
    if document is not None:
        yield from _check_ring_encryption(settings, document)
    if settings.vms.uri is not None:
        yield from _check_migration_encryption(settings)


def _check_daemon_paths(settings: Settings) -> Iterator[Said]:
    """Check that other users cannot tamper with the paths that the daemon writes to.

    The lock directory is checked separately, in `check._check_lock_directory`.
    """
    told = 0
    for level, path, why in _daemon_path_problems(settings):
        told += 1
        yield level, "places", why, path
    if not told:
        yield OK, "places", "the paths that the daemon writes to contain no files of other users", ""


def _daemon_path_problems(settings: Settings) -> Iterator[tuple[str, str, str]]:
    state = settings.paths.state
    run = settings.paths.run
    why = trust.why_untrusted(state)
    if why is not None:
        yield ERROR, state, why
    elif Path(state).exists():
        mode = stat.S_IMODE(os.stat(state).st_mode)
        mend = f"chmod 0700 {quote(state)}"
        if not Path(state).is_dir():
            yield ERROR, state, "this is not a directory: remove it, or change the setting [paths] state"
        elif mode & trust.OTHERS_WRITE:
            yield ERROR, state, f"others can write here (mode {mode:04o}): inspect the contents, then {mend}"
        elif mode & 0o077:
            yield (
                WARNING,
                state,
                f"other users can read this directory (mode {mode:04o}); restart the daemon, or run: {mend}",
            )
    try:
        directories.require_safe_run_directory(run)
    except ConfigError as error:
        yield ERROR, run, error.why
    if (why := directories.why_file_may_be_planted(Path(settings.log))) is not None and settings.log != os.devnull:
        yield ERROR, settings.log, why
    for path, why in directories.find_planted_files(state, settings.locks.directory):
        if path != settings.locks.directory:
            yield ERROR, path, why


def _check_ring_encryption(settings: Settings, document: Document) -> Iterator[Said]:
    """Check that the ring is encrypted. A cluster with VMs requires encryption, because VM definitions are sent over the ring
    and contain console passwords."""
    path = settings.cluster.corosync_conf
    transport = document.get("totem.transport") or "knet"
    cipher, digest = crypto(document)
    level = ERROR
    crossing = "console passwords of VMs are sent over the ring"
    if settings.vms.uri is None:
        level = WARNING
        crossing = "any host on its network can stop the cluster"
    if transport != "knet":
        yield level, "ring", f"transport {transport} cannot encrypt, and {crossing}: write transport: knet", path
    elif cipher == "none" or digest == "none":
        wanted = (("crypto_cipher", "aes256", cipher), ("crypto_hash", "sha256", digest))
        missing = [f"{key}: {value}" for key, value, has in wanted if has == "none"]
        what = "not encrypted" if cipher == "none" else "not authenticated"
        text = f"the ring is {what}, and {crossing}: write {' and '.join(missing)} in totem {{ }}"
        yield level, "ring", f"{text}, and give every node the same {AUTHKEY} (corosync-keygen)", path
    else:
        yield OK, "ring", f"it is encrypted ({cipher}, {digest})", ""


def _check_migration_encryption(settings: Settings) -> Iterator[Said]:
    """Check that the memory of a VM is encrypted during a migration."""
    if not settings.vms.migrate_tls:
        yield WARNING, "migration", "migrate_tls is off: the memory of VMs crosses the network unencrypted", settings.path
        return
    kind = hypervisor_kind_of(settings.vms.uri)
    if why := kind.why_cannot_encrypt(settings.vms.migrate_uri):
        yield WARNING, "migration", f"live migrations will be refused: {why}", settings.path
    if not kind.own_files:
        return
    directory = find_certificate_directory(QEMU_CONF)
    missing = [name for name in CERTIFICATES if not Path(directory, name).is_file()]
    if missing:
        text = f"{', '.join(missing)} missing: live migrations will be refused, because memory must be encrypted (migrate_tls)"
        mend = "`corolistener config keygen --tls` makes them"
        yield WARNING, "migration", f"{text}; {mend}", directory
    else:
        yield OK, "migration", f"the certificates of QEMU are in {directory}", ""


def find_certificate_directory(qemu_conf: str) -> str:
    """Return the directory of QEMU's TLS certificates for migration. The search order is the same as libvirt's."""
    if named := libvirt_conf.read_string(qemu_conf, "migrate_tls_x509_cert_dir"):
        return named
    if Path(PKI_MIGRATE).is_dir():
        return PKI_MIGRATE
    return libvirt_conf.read_string(qemu_conf, "default_tls_x509_cert_dir") or PKI


def _check_program_permissions(settings: Settings) -> Iterator[Said]:
    """Check that only root can modify the programs and files that the daemon, corosync and libvirt use with root privileges.

    The settings file is not included, because it is checked whenever it is loaded.
    """
    package = Path(corolistener.__file__).resolve().parent
    problems = trust.untrusted_program_errors(
        [*settings.programs_run_as_root(), libvirt_hook_path(settings), str(package), settings.cluster.corosync_conf]
    )
    for problem in problems:
        yield ERROR, "programs", problem.why, problem.path
    if not problems:
        yield OK, "programs", "only root can change what the daemon reads and runs", ""
