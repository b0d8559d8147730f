"""An image that has gone to root is given back to the process that writes to it. A shell stands for QEMU."""

import asyncio
import contextlib
import os
import subprocess
import tempfile
import uuid
from pathlib import Path

import pytest

from corolistener.effects.vm.devices.examiner import Examiner
from corolistener.effects.vm.devices.probe import OWNERS

pytestmark = pytest.mark.privileged
QEMU = (64055, 64056)
UUID = str(uuid.uuid4())


@pytest.fixture
def image():
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        path = Path(directory, "web.img")
        path.touch(0o600)
        yield path


@contextlib.contextmanager
def qemu(image, mode):
    argv = ["sh", "-c", "echo; read line", "guest=web", "-uuid", UUID]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        image.open(mode) as file,
        subprocess.Popen(argv, user=QEMU[0], group=QEMU[1], pass_fds=[file.fileno()], **pipes) as shell,
    ):
        shell.stdout.readline()
        yield


def owner_after_check(image, *paths):
    async def check():
        with contextlib.closing(Examiner("")) as examiner:
            request = examiner.start_examination([{UUID: [*map(str, paths), str(image)]}], OWNERS)
            await asyncio.wait_for(request.done.wait(), 60)
            assert request.findings is not None

    asyncio.run(check())
    return image.stat().st_uid, image.stat().st_gid


@pytest.mark.parametrize("permissions", [0o600, 0o660])
def test_a_lost_image_is_given_back_under_any_name(image, permissions):
    image.chmod(permissions)
    link = image.with_name("link")
    link.symlink_to(image)
    with qemu(image, "r+b"):
        assert owner_after_check(link, image.with_name("missing")) == QEMU


@pytest.mark.parametrize(
    ("mode", "permissions", "owner"),
    [("rb", 0o600, (0, 0)), ("r+b", 0o666, (0, 0)), ("r+b", 0o600, (7, 7))],
    ids=["only-read", "still-writable", "not-roots"],
)
def test_any_other_file_keeps_its_owner(image, mode, permissions, owner):
    image.chmod(permissions)
    os.chown(image, *owner)
    with qemu(image, mode):
        assert owner_after_check(image) == owner
