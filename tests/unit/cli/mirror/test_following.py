"""A granted request that leaves no trace."""

import pytest

from corolistener.cli.mirror.following import Follower
from corolistener.client import connect_admin
from corolistener.errors import RequestRefused


def test_a_change_that_never_appears_ends_the_command(pair, root):
    pair()
    with connect_admin(str(root / "run")) as daemon, pytest.raises(RequestRefused, match="was lost or overtaken; repeat"):
        Follower(daemon, "web", 100).await_commit(lambda found: True)
