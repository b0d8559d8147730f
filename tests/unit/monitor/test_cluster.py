"""The links of the rows."""

import pytest

from corolistener.monitor.cluster import console_link


@pytest.mark.parametrize(("node", "host"), [(1, ""), (2, "https://192.0.2.2:9090"), (3, "https://[2001:db8::3]:9090")])
def test_a_console_is_in_the_cockpit_of_its_host(node: int, host: str) -> None:
    status = {"node": {"id": 1}, "nodes": [{"id": 2, "ip": "192.0.2.2"}, {"id": 3, "ip": "2001:db8::3"}]}
    assert console_link({"name": "a &b", "node": node}, status) == f"{host}/machines#/vm?name=a%20%26b&connection=system"
