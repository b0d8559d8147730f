"""Builds Debian packages on a host, and so on the hosts' release of Debian."""

import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab import host
from lab.cluster import CHECKOUT, Cluster, Host

BUILD_LIMIT_S = 900  # building the package usually takes a minute
ENV = {**host.INDEX, "DPKG_DEB_COMPRESSOR_LEVEL": "1"}
COMMIT = """
cd /root
git init -q
git add -f . :!wheels
git -c user.name=lab -c user.email=lab@localhost commit -q -m checkout
"""


@contextmanager
def builder(release: str = "") -> Iterator[Host]:
    """Yield a host with a repository in /root: of the checkout's files, or of those of this commit."""
    with Cluster(nodes=0, conf="") as cluster:
        (made,) = cluster.add_hosts(1, "build")
        made.check_out(release)
        made.put(CHECKOUT / "constraints.txt", "/root")  # the host has only today's wheels
        made.run(["sh", "-ec", COMMIT])
        yield made


def build(directory: Path, release: str = "") -> Path:
    """Put the package of the checkout, or of this commit, into the directory, and return its path."""
    env = ENV | {"DEB_BUILD_OPTIONS": "noopt nostrip"} if release else ENV  # an earlier release is only upgraded
    with builder(release) as made:
        built = made.run(["/root/scripts/package"], env=env, timeout=BUILD_LIMIT_S).stdout.strip()
        return Path(shutil.copy(made.path(built), directory))


def repack(package: Path, target: Path, version: str, broken: str = "") -> Path:
    """Write the package with another version to `target`, and return that. `broken`: a source file whose import then fails."""
    with tempfile.TemporaryDirectory() as directory:
        content = Path(directory, "content")
        subprocess.run(["dpkg-deb", "--raw-extract", package, content], check=True)
        source = content / "usr/lib/corolistener/lib/python3/dist-packages/corolistener"
        module = source / "__init__.py"
        module.write_text(re.sub('__version__ = ".*"', f'__version__ = "{version}"', module.read_text()))
        if broken:
            (source / broken).write_text((source / broken).read_text() + "import lost_by_the_update\n")
        control = content / "DEBIAN/control"
        control.write_text(re.sub("(?m)^Version: .*", f"Version: {version}", control.read_text()))
        words = ["dpkg-deb", "-Zgzip", "-z1", "--root-owner-group", "--build", content, target]
        subprocess.run(words, check=True, capture_output=True)
    return target
