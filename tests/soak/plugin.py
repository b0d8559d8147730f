"""pytest's side of the soak: selects the tests of one group."""

from soak import groups


def pytest_addoption(parser):
    parser.addoption("--group", metavar="'PART PATTERN'", help="run only this line of tests/soak/groups.txt")


def pytest_collection_modifyitems(config, items):
    if name := config.option.group:
        known = groups.read()
        part = name.split()[0]
        items[:] = [item for item in items if groups.of_test(known, part, item.nodeid).name == name]
