"""`mirror create --snapshots`, with the real qemu-img."""

import json
import shutil
import subprocess

import pytest

from unit.cli.mirror.test_creating import interrupt

pytestmark = pytest.mark.skipif(not shutil.which("qemu-img"), reason="needs qemu-img")
MIB = 1 << 20
OLD = b"x" * 12 * MIB
CREATE = "create web 8M --snapshots 4M"


def disk_in(device):
    info = json.loads(subprocess.check_output(["qemu-img", "info", "--output=json", "-f", "qcow2", device]))
    assert not info["format-specific"]["data"]["lazy-refcounts"]
    subprocess.run(["qemu-img", "convert", "-f", "qcow2", device, f"{device}.raw"], check=True)
    return device.with_suffix(".raw").read_bytes()


@pytest.fixture
def image(root, device):
    device.write_bytes(OLD)
    (root / "image").write_bytes(b"a" * MIB)
    return root / "image"


def test_an_empty_image(pair, said, image, device):
    pair()
    assert said(f"{CREATE} --dry-run") == "web would be made with 8M and 4M for snapshots, from zeros\n"
    *_, ready, hint = said(CREATE).splitlines()
    assert ready == "/dev/mirror/web is ready on n1: 8M and 4M for snapshots, with copies on n1 and n2"
    assert "--disk /dev/mirror/web,cache=none,driver.type=qcow2" in hint
    assert disk_in(device) == bytes(8 * MIB)
    (listed,) = json.loads(said("list --json"))
    assert (listed["size"], listed["snapshots"], listed["source"]) == (12 * MIB, 4 * MIB, "")
    assert "web holds a qcow2 image" in said("list")


def test_a_finished_image_is_not_made_again(pair, said, image, device):
    pair()
    said(f"{CREATE} --from {image}")
    assert disk_in(device) == b"a" * MIB + bytes(7 * MIB)
    device.write_bytes(OLD)
    for words in (f"{CREATE} --from {image}", CREATE, "create web 12M"):
        assert "nothing was written" in said(words)
    assert device.read_bytes() == OLD


def test_a_raw_disk_does_not_become_an_image(pair, said, image, device):
    pair()
    said("create web 12M")
    assert "exists with another" in said(CREATE, 1)
    assert device.read_bytes() == OLD


def test_only_the_same_command_finishes_an_image(pair, said, typed, image, device):
    pair().clock.events.append(interrupt)
    assert "repeat the command to write the image" in said(f"{CREATE} --from {image}", 130)
    assert f"{CREATE} --from {image}" in " ".join(typed("status").out.split())
    for other in (CREATE, f"create web 12M --from {image}", f"create web 4M --snapshots 8M --from {image}"):
        assert "exists with another" in said(other, 1)
    said(f"{CREATE} --from {image}")
    assert disk_in(device) == b"a" * MIB + bytes(7 * MIB)


def test_the_source_must_fit_without_the_room(pair, said, image):
    pair()
    image.write_bytes(b"\1" * 9 * MIB)
    assert "give at least 9M" in said(f"{CREATE} --from {image}", 1)


@pytest.mark.parametrize(
    "words", ["1G --snapshots 0", "1T --snapshots 4M", "64T --snapshots 1T", "1G --snapshots 1G --no-wait"]
)
def test_bad_words_need_no_daemon(said, words):
    said(f"create web {words}", 2)


def test_each_host_that_publishes_an_image_knows_it(pair, said, image):
    scene = pair()
    world = scene.teller.vm_world.mirrors
    carry_out = world._try_step
    promotions = set()

    def recorded(node, action):
        if action.step.value == "promote":
            promotions.add((node, action.qcow2))
        return carry_out(node, action)

    world._try_step = recorded
    said(CREATE)
    scene.play("vm create a on n1 mirrors=web", "advance 3s", "order n1 move a n2", "advance 15s")
    assert promotions == {(1, True), (2, True)}
