"""lab/differences.toml lists each of the lab's common settings that a user's host lacks, and a test that runs without it."""

import re
import tomllib
from types import SimpleNamespace

from gate import TESTS
from lab import disk, host, hypervisor, postgres, stories, texts, vm_stories
from lab.rack import rack

from corolistener.cli.setup import init_options
from corolistener.coroconf.tree import parse
from corolistener.settings import schema

DIFFERENCES = tomllib.loads((TESTS / "lab/differences.toml").read_text()).values()
CHOSEN = {"cloud.ip", "cloud.device", "cloud.mask", "disk.device", "vms.uri", "vms.shared_storage"}
"""A user gives these to `init`."""


def keys(*files):
    return set(re.findall(r"^(\w+) *[=:]", "\n".join(files), re.MULTILINE))


def of_nodes():
    found = keys(hypervisor.LIBVIRTD_CONF, hypervisor.QEMU_CONF)
    if hypervisor.user() == "libvirt-qemu":
        found -= {"user", "group"}
    return found


def ring_values(text):
    """The nodelist and the expected votes depend on the size of the cluster, and only VMmanager reads `ihttpd`."""
    ignored = ("nodelist.", "quorum.expected_votes", "ihttpd.")
    values = {each.path: each.value for each in parse(text.encode()).entries() if not each.path.startswith(ignored)}
    values.setdefault("totem.transport", "knet")
    return values.items()


def of_corosync():
    usual = ring_values((TESTS.parent / init_options.TIMERS["normal"].example).read_text())
    files = [texts.plain_conf([], **timers) for timers in ({}, stories.CALM, stories.QUICK, vm_stories.TIMERS)]
    return {path for file in files for path, _ in ring_values(file) ^ usual}


def default(section, key):
    return getattr(getattr(schema, section.capitalize())(), key, None)


def of_corolistener():
    answers = {"vms": vm_stories.URI, "shared_storage": "/srv/vms"}
    by_init = init_options._ask_vm_settings(SimpleNamespace(), lambda name, *_: answers[name])
    timing = stories.FENCING["fencing"] | stories.PATIENT | vm_stories.QUICK
    tables = texts.settings(**vm_stories.settings([1], timing, disk=disk.QUICK))
    in_lab = {(section, key): value for section, table in tables.items() for key, value in table.items()}
    differing = [each for each in in_lab | by_init if in_lab.get(each, default(*each)) != by_init.get(each, default(*each))]
    return {".".join(each) for each in differing} - CHOSEN


def of_rack():
    return {key for key, value in rack.SETTINGS.items() if value != default("fencing", key)}


def test_the_list_has_exactly_the_settings_that_differ():
    places = {
        "node": of_nodes(),
        "host": keys(*host.LIBVIRT.values()),
        "corosync": of_corosync(),
        "corolistener": of_corolistener(),
        "postgresql": keys(postgres.SETTINGS),
        "rack": of_rack(),
    }
    listed = {setting for each in DIFFERENCES for setting in each.get("settings", ())}
    assert listed == {f"{place} {key}" for place, found in places.items() for key in found}


def test_each_difference_has_a_reason_and_a_test_that_exists():
    for each in DIFFERENCES:
        file, name = each["without"].split("::")
        assert each["why"]
        assert f"\ndef {name}(" in (TESTS / "lab" / file).read_text(), name
