"""The configuration of one mirror for drbdadm.

Each mirror has a whole configuration in /run, and none in /etc. So the user's files cannot connect a mirror, change its options
or break its handler. `drbdsetup status` shows the mirrors.

The shared secret is derived from corosync's key, and is in no file. drbdsetup takes it only as an argument, so local users can
see it while a copy connects, unless /proc has `hidepid`. The options for DRBD 9 follow the source of its tools, untested.
"""

import hmac
import shlex

from corolistener.effects.mirror import names
from corolistener.effects.mirror.run_files import Record

GLOBAL = "usage-count no; disable-ip-verification; cmd-timeout-short 0; cmd-timeout-medium 0; cmd-timeout-long 0;"
"""By default, drbdadm kills a handler after ten minutes."""
OPTIONS = "on-no-data-accessible suspend-io;"
ON_IO_ERROR = "call-local-io-error"
"""DRBD 8.4 then calls the handler, and detaches the disk. The handler cannot read the state of DRBD 9.
With `detach`, DRBD would serve a stale peer. So would `pass_on`, because an error of the metadata always detaches."""
LOG_EXTENTS = 6433
"""The most that the 32 KiB of the activity log in the metadata can hold. An extent is 4 MiB of the disk.
That covers 25 GiB, for about 0.5 MiB of the kernel's memory. DRBD's default of 1237 covers 4.8 GiB. The hosts may differ."""
DISK = f"resync-rate 50M; c-fill-target 1M; c-min-rate 20M; c-max-rate 250M; al-extents {LOG_EXTENTS};"
BUFFERS = 8000
NET = f"protocol C; allow-two-primaries yes; timeout 20; ping-int 3; ping-timeout 10; connect-int 3; max-buffers {BUFFERS};"
FENCING = "fencing resource-and-stonith;"
HERE = "_this_host"
"""drbdadm takes this name for the local host, so the handler still runs after the host's name or address has changed."""


def derive_shared_secret(key: bytes, mirror_id: str) -> str:
    """Return a mirror's shared secret. DRBD takes at most 63 characters."""
    return hmac.new(key, f"corolistener mirror {mirror_id}".encode(), "sha256").hexdigest()[:48]


def render_config(record: Record, group: str, handler: str, secret: str, nine: bool) -> str:
    """Return a whole configuration. `nine`: for DRBD 9."""
    options = OPTIONS
    disk = f"{DISK} size {record.size >> 10}K;"
    net = NET
    addresses = record.route.split()
    own = _format_address_line(addresses[record.place], record.slot)
    peer = _format_address_line(addresses[1 - record.place], record.slot)
    if secret:
        net += f' cram-hmac-alg sha256; shared-secret "{secret}";'
    if nine:
        options += " auto-promote no; quorum off;"
        disk += " on-io-error detach;"
        net += f" {FENCING}"
        own += f" node-id {record.place};"
        peer += f" node-id {1 - record.place};"
    else:
        disk += f" on-io-error {ON_IO_ERROR}; {FENCING}"
    # Without the `exit`, the shell may replace itself. drbdadm reports success for a child that a signal has killed.
    return f"""global {{ {GLOBAL} }}
resource "{names.drbd_resource(record.name)}" {{
    device minor {names.drbd_minor(record.slot)};
    disk "{names.volume_path(group, record.name)}";
    meta-disk "{names.meta_path(group, record.name)}";
    options {{ {options} }}
    disk {{ {disk} }}
    net {{ {net} }}
    handlers {{
        fence-peer "{shlex.quote(handler)} fence-peer; exit";
        before-resync-source "{shlex.quote(handler)} before-resync-source; exit";
        unfence-peer "{shlex.quote(handler)} unfence-peer; exit";
        local-io-error "{shlex.quote(handler)} local-io-error; exit";
    }}
    on "{HERE}" {{ {own} }}
    on "_peer" {{ {peer} }}
}}
"""


def endpoints(record: Record) -> tuple[str, str]:
    """Return this host's address and the peer's, by which drbdsetup 8.4 names the connection."""
    port = names.tcp_port(record.slot)
    both = [f"ipv6:[{each}]:{port}" if ":" in each else f"ipv4:{each}:{port}" for each in record.route.split()]
    return both[record.place], both[1 - record.place]


def _format_address_line(address: str, slot: int) -> str:
    host = f"ipv6 [{address}]" if ":" in address else address
    return f"address {host}:{names.tcp_port(slot)};"
