"""Keeps udev's rules off a guest's data. They would link its labels, and assemble its arrays on this host.

A rule names exactly one mirror, because a volume of the user's may have a similar name. No boot activates our volumes, so
the rules need not outlast one.

The rules do not cover a user's LVM snapshots. Without the daemon, `lvchange -ay -K vg0/mirror-NAME` activates a volume, but
shows it to udev.
"""

import contextlib
from pathlib import Path

from corolistener.core.model.mirrors import Mirror
from corolistener.effects.mirror import names
from corolistener.effects.mirror.tools import Tools
from corolistener.errors import EffectError

RULES = Path("/run/udev/rules.d")
CONTROL = Path("/run/udev/control")
FLAGS = ("DM_UDEV_DISABLE_DISK_RULES_FLAG", "DM_UDEV_DISABLE_OTHER_RULES_FLAG", "UDEV_DISABLE_PERSISTENT_STORAGE_RULES_FLAG")


async def hide_mirror_from_rules(tools: Tools, group: str, row: Mirror) -> None:
    """Call this before a volume becomes active. Raises OSError."""
    _write_rules_file(group, row)
    if CONTROL.exists():  # noqa: ASYNC240 - /run is in memory
        with contextlib.suppress(EffectError):  # udevd also finds new rules by itself, and no VM should wait for it
            await tools.run("udevadm", "control", "--reload")


def remove_rules_file(name: str) -> None:
    _rules_file_path(name).unlink(missing_ok=True)


def _write_rules_file(group: str, row: Mirror) -> None:
    volumes = (names.data_volume(row.name), names.meta_volume(row.name), names.spare_volume(row.name))
    mapped = "|".join(f"{group.replace('-', '--')}-{each.replace('-', '--')}" for each in volumes)
    matches = (f'KERNEL=="dm-*", ATTR{{dm/name}}=="{mapped}"', f'KERNEL=="drbd{names.drbd_minor(row.slot)}"')
    flags = ", ".join(f'ENV{{{flag}}}="1"' for flag in FLAGS)
    RULES.mkdir(parents=True, exist_ok=True)
    temporary = RULES / ".corolistener.new"
    temporary.write_text("".join(f'{each}, {flags}, OPTIONS:="nowatch"\n' for each in matches))
    temporary.chmod(0o644)
    temporary.replace(_rules_file_path(row.name))


def _rules_file_path(name: str) -> Path:
    """The device mapper's rules run blkid at number 13, or at 60 on Debian."""
    return RULES / f"12-corolistener-{names.drbd_resource(name)}.rules"
