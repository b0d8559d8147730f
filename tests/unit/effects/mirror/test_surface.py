"""The search for unreadable sectors, and their overwriting, on a file with a few that fail."""

import errno
import os
from threading import Event
from types import SimpleNamespace

import pytest

from corolistener.effects.mirror import surface
from corolistener.effects.mirror.progress import Progress

SIZE = 3 << 20


class Disk:
    """`bad`: the sectors of 512 bytes that cannot be read until they are written."""

    def __init__(self, path):
        self.path = path
        self.bad = set()
        self.failures = 0
        self.error = errno.ENODATA
        path.write_bytes(b"d" * SIZE)

    def preadv(self, descriptor, buffers, offset):
        if any(offset <= 512 * each < offset + len(buffers[0]) for each in self.bad):
            self.failures += 1
            raise OSError(self.error, os.strerror(self.error))
        return os.preadv(descriptor, buffers, offset)

    def pwritev(self, descriptor, buffers, offset):
        self.bad -= set(range(offset // 512, (offset + len(buffers[0])) // 512))
        return os.pwritev(descriptor, buffers, offset)

    def search(self, sector=512, stop=None):
        return surface.find_unreadable_sectors(self.path, sector, Progress(), stop or Event())

    def zeros(self):
        data = self.path.read_bytes()
        return {each for each in range(SIZE // 512) if data[512 * each] == 0}


def failing_disk(path, monkeypatch):
    disk = Disk(path)
    calls = {"preadv": disk.preadv, "pwritev": disk.pwritev, "O_DIRECT": 0}
    monkeypatch.setattr(surface, "os", SimpleNamespace(**vars(os) | calls))
    return disk


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return failing_disk(tmp_path / "volume", monkeypatch)


def test_each_bad_sector_is_named(disk):
    assert disk.search() == ()
    disk.bad = {0, 2047, 2048, 6143}
    assert disk.search() == ((0, 1), (2047, 2), (6143, 1))
    assert disk.search(sector=4096) == ((0, 8), (2040, 16), (6136, 8))


def test_one_bad_sector_fails_only_a_few_reads(disk):
    disk.bad = {3000}
    disk.search()
    assert disk.failures == 4


def test_the_search_of_a_dead_disk_ends_early(disk):
    disk.bad = set(range(SIZE // 512))
    assert disk.search() == ((0, surface.UNREADABLE_MOST),)


def test_an_error_that_is_not_the_mediums_names_no_sector(disk):
    disk.bad = {5}
    disk.error = errno.ENOMEM
    with pytest.raises(OSError, match="memory"):
        disk.search()


def test_a_later_step_ends_the_search(disk):
    stop = Event()
    stop.set()
    with pytest.raises(OSError, match="has ended the reading"):
        disk.search(stop=stop)


def test_only_sectors_that_still_fail_are_overwritten(disk):
    disk.bad = {10, 11, 12, 4000}
    found = disk.search()
    disk.bad = {10, 12, 77}
    assert surface.zero_unreadable_sectors(disk.path, 512, found) == 1024
    assert disk.zeros() == {10, 12}
