"""Recognizes a machine on which corolistener is installed, but has not been set up."""

import os

from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.first import is_distributions
from corolistener.coroconf.tree import parse
from corolistener.effects.keys import keys
from corolistener.errors import ConfigError, MissingError
from corolistener.host.corosync_conf import Versions
from corolistener.settings import schema
from corolistener.wire.control.frames import CLIENT

INIT = "this machine is in no cluster yet: `corolistener init` makes one, `corolistener join ADDRESS` joins one"


def needs_setup(config: str | None) -> bool:
    """Return whether this machine has no daemon, no shared key, and no corosync.conf other than the distribution's. Blocks."""
    try:
        settings = schema.load(config)
    except ConfigError:
        return False
    cluster = settings.cluster
    if os.path.exists(cluster.key_file) or os.path.exists(keys.AUTHKEY) or os.path.exists(f"{settings.paths.run}/{CLIENT}"):
        return False
    try:
        facts = read_facts(parse(Versions(cluster.corosync_conf).read_bytes()))
    except ConfigError as error:
        return isinstance(error, MissingError)
    return bool(facts.nodes) and is_distributions(facts)
