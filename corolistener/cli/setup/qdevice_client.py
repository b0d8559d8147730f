"""corosync-qdevice on this machine: what it needs, and its unit."""

import argparse
import shutil
import socket
from pathlib import Path

from corolistener.cli.common import modules
from corolistener.cli.common.parser import complain
from corolistener.confchange.apply import HOST_NAME
from corolistener.coroconf.addresses import is_loopback
from corolistener.coroconf.facts import qnetd_of
from corolistener.coroconf.tree import Document
from corolistener.errors import EffectError
from corolistener.host import files, systemd
from corolistener.host.local_node import own_addresses
from corolistener.host.resolver import parse_ip_address, resolve_ring_addresses
from corolistener.host.threads import start_thread
from corolistener.settings.words import means_no_value

PROGRAM = "corosync-qdevice"
UNIT = f"{PROGRAM}.service"
LINK = Path("/etc/systemd/system/corosync.service.wants", UNIT)
"""With this link, every start of corosync starts the client too, not only the start at boot."""
CERTIFICATES = Path("/etc/corosync/qdevice/net/nssdb")
CONNECT_S = 5.0


def parse_host_or_none(text: str) -> str | None:
    """Parse the value of --qdevice."""
    host = text.strip()
    if means_no_value(host):
        return None
    if parse_ip_address(host) is None and not HOST_NAME.fullmatch(host):
        raise argparse.ArgumentTypeError(f"expected the address or name of a machine, without a port, found {text!r}")
    return host


def why_unusable(host: str, port: int) -> str:
    """Return why this machine cannot use the corosync-qnetd on `host`, or ''."""
    if is_loopback(host) or resolve_ring_addresses([host])[host] & own_addresses():
        return f"{host} is this machine: corosync-qnetd must run on a machine outside the cluster"
    if shutil.which(PROGRAM) is None:
        return f"the quorum device needs {PROGRAM} here: `{modules.install_command(PROGRAM)}`"
    return why_unreachable(host, port)


def why_unreachable(host: str, port: int) -> str:
    """Return why no connection to corosync-qnetd can be made, or ''."""
    try:
        socket.create_connection((host, port), CONNECT_S).close()
    except (OSError, UnicodeError) as error:
        return f"{host!r}, TCP port {port}: {getattr(error, 'strerror', '') or error}; does corosync-qnetd run there?"
    return ""


def start(conf: Document) -> None:
    """Start the client now and with each start of corosync, if the cluster uses qnetd.

    A failure is only reported, because the command can be repeated, and the node may have a quorum without the device.
    """
    if qnetd_of(conf) is None:
        return
    if shutil.which(PROGRAM) is None:
        complain(f"the quorum device does not vote here: `{modules.install_command(PROGRAM)}`, and repeat this command")
    elif conf.get("quorum.device.net.tls") != "off" and not CERTIFICATES.is_dir():
        complain(f"the quorum device does not vote here: copy {CERTIFICATES} from a member, and repeat this command")
    elif not systemd.is_running():
        print(f"run {PROGRAM} whenever corosync runs, because systemd does not run here", flush=True)
    else:
        try:
            systemd.start_with_corosync(UNIT)
            print(f"{PROGRAM} runs, and starts with corosync")
        except EffectError as error:
            complain(f"the quorum device does not vote here: {error}")


def has_vote() -> bool:
    """Return whether corosync says that the device votes for this node."""
    from corolistener.corosync.errors import CsError
    from corolistener.corosync.votequorum import Flag, VoteQuorum

    def query_votequorum() -> bool:
        with VoteQuorum() as handle:
            return Flag.QDEVICE_CAST_VOTE in handle.getinfo(0).flags

    try:
        return start_thread(query_votequorum).result(CONNECT_S)
    except (CsError, TimeoutError):
        return False


def stop_and_disable() -> None:
    """Stop the client, also for the next boot. Raises EffectError."""
    if systemd.is_running():
        remove_autostart()
        systemd.stop_and_undo_enable(systemd.Before(frozenset(), frozenset()), [UNIT])
        complain(f"the quorum device has not voted, so {PROGRAM} is stopped: see `journalctl -u {PROGRAM}`, and repeat `init`")
    else:
        complain(f"the quorum device has not voted: stop {PROGRAM}, which can harm another cluster with this name")


def is_withdrawn() -> bool:
    """Return whether the client neither runs nor would be started. Raises EffectError."""
    return systemd.is_running() and not LINK.is_symlink() and not any(systemd.read_unit_states([UNIT]))


def remove_autostart() -> None:
    """Undo `start`. The client has stopped with corosync. Raises EffectError."""
    try:
        LINK.unlink(missing_ok=True)
    except OSError as error:
        raise EffectError("forget", files.describe_error(error, LINK)) from None
