"""Plays the snapshots of docs/guide/backups.md."""

import re

import pytest

from lab import manual
from lab.manual import Step
from lab.pages.guests import install_web, playing
from lab.typist import Typist

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]


def test_a_snapshot_is_reverted_on_another_node() -> None:
    with playing(2) as (made, typist):
        install_web(made, typist)
        typist.play("backups", "Take a snapshot")
        typist.type("corolistener vm migrate web --to n2")
        snapshots, revert, listing = manual.steps("backups", "Go back to a snapshot")
        typist.repeat(snapshots)
        typist.type(revert)
        typist.repeat(listing)


def stale_lines(typist: Typist, host: str) -> list[str]:
    """Return the lines of `vm show` about snapshots. `check` must have the same."""
    shown = typist.type(Step(host, "corolistener vm show web", []))
    lines = re.findall(r"(?m)^snapshot: +(.*)$", shown)
    checked = typist.type(Step(host, "corolistener check | grep 'the snapshot' || true", []))
    assert checked.splitlines() == [f"warning  vms: web: the snapshot {line}" for line in lines]
    return lines


def remove_as_advised(typist: Typist, line: str) -> None:
    host, command = re.search(r"on (n\d), `(.*)` removes it", line).groups()
    typist.type(Step(host, command, []))


def test_a_snapshot_that_does_not_fit_its_disk_is_named_on_every_node() -> None:
    with playing(2) as (made, typist):
        install_web(made, typist)
        typist.type('virsh snapshot-create-as web --name "-it\'s old"')
        assert stale_lines(typist, "n2") == []

        typist.type("virsh blockcopy web vda /srv/vms/moved.qcow2 --transient-job --wait --pivot")
        typist.type("virsh snapshot-create-as web good")
        (line,) = stale_lines(typist, "n1")
        assert line.startswith("-it's old belongs to the former disk /srv/vms/web.qcow2")
        assert stale_lines(typist, "n2") == [line]
        remove_as_advised(typist, line)

        typist.type("corolistener vm stop web --force")
        typist.type("cp /srv/vms/web.qcow2 /srv/vms/moved.qcow2")
        (line,) = stale_lines(typist, "n2")
        assert line.startswith("good is not in /srv/vms/moved.qcow2 any more")
        remove_as_advised(typist, line)

        for name in ("lower", "upper"):
            typist.type(f"virsh snapshot-create-as web {name} --disk-only")
        assert stale_lines(typist, "n1") == []
