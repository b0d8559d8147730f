"""A strict reader of the output of ha_query_liveset. It refuses all that xapi refuses, and any element or order that xhad
would not print."""

import re
from typing import NamedTuple
from xml.etree import ElementTree

UUID = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
FLAG, NUMBER, UUIDS = "TRUE|FALSE", "-1|[0-9]{1,10}", rf"\s*({UUID}(\s+{UUID})*)?\s*"
NAMED = {"HostID": UUID, "HostIndex": "[0-9]+"}
HOST = NAMED | dict.fromkeys(("liveness", "master", "statefile_access", "statefile_corrupted", "excluded"), FLAG)
LATENCIES = {
    f"{what}_latency{end}": NUMBER for what in ("statefile", "heartbeat", "Xapi_healthcheck") for end in ("", "_max", "_min")
}
RAW = {
    **NAMED,
    "time_since_last_update_on_statefile": NUMBER,
    "time_since_last_heartbeat": NUMBER,
    "time_since_xapi_restart_first_attempted": NUMBER,
    "xapi_error_string": ".*",
    "heartbeat_active_list_on_heartbeat": UUIDS,
    "heartbeat_active_list_on_statefile": UUIDS,
    "statefile_active_list_on_heartbeat": UUIDS,
    "statefile_active_list_on_statefile": UUIDS,
}
TIMEOUTS = dict.fromkeys(("T1", "T2", "T3", "Wh", "Ws"), "[0-9]+")
LATE = (f"{what}_approaching_timeout" for what in ("heartbeat", "statefile", "Xapi_healthcheck"))
WARNINGS = dict.fromkeys(("statefile_lost", *LATE, "network_bonding_error"), FLAG)


class Liveset(NamedTuple):
    """One answer. `hosts` and `raw` are by UUID."""

    status: str
    local: str
    hosts: dict = {}  # noqa: RUF012
    raw: dict = {}  # noqa: RUF012
    latencies: dict = {}  # noqa: RUF012
    timeouts: dict = {}  # noqa: RUF012
    warnings: dict = {}  # noqa: RUF012

    def having(self, flag):
        """Return the UUIDs of the hosts for which this flag is TRUE."""
        return {uuid for uuid, host in self.hosts.items() if host[flag]}


def _leaves(children, forms):
    assert [each.tag for each in children] == list(forms)
    found = {}
    for each in children:
        text = each.text or ""
        assert (len(each), each.attrib) == (0, {})
        assert re.fullmatch(forms[each.tag], text), f"<{each.tag}>{text!r}"
        kind = forms[each.tag]
        found[each.tag] = text == "TRUE" if kind == FLAG else text.split() if kind == UUIDS else text
        if kind in (NUMBER, "[0-9]+"):
            found[each.tag] = int(text)
    return found


def read(text, uuids):
    """Return the content of an answer for a pool with these hosts. Raises AssertionError or ParseError."""
    root, uuids = ElementTree.fromstring(text), sorted(uuids)
    assert (root.tag, root.attrib) == ("ha_liveset_info", {"version": "1.0"})
    assert not [each.tag for each in root.iter() if (each.tail or "").strip() or (len(each) and (each.text or "").strip())]
    status, localhost, *rest = root
    status = _leaves([status], {"status": "Online|Starting"})["status"]
    local = _leaves(localhost, {"HostID": UUID})  # xapi before 25.29 refuses any other child
    assert (localhost.tag, local["HostID"] in uuids) == ("localhost", True)
    if status == "Starting":
        assert not rest
        return Liveset(status, local["HostID"])
    assert [each.tag for each in rest] == [
        *["host"] * len(uuids),
        "raw_status_on_local_host",
        "timeout",
        "warning_on_local_host",
    ]
    *hosts, raw, timeouts, warnings = rest
    assert [each.tag for each in raw[len(LATENCIES) :]] == ["host_raw_data"] * len(uuids)
    tables = [[_leaves(each, HOST) for each in hosts], [_leaves(each, RAW) for each in raw[len(LATENCIES) :]]]
    for table in tables:
        assert [(each["HostIndex"], each["HostID"]) for each in table] == list(enumerate(uuids))
    assert {uuid for each in tables[1] for value in each.values() if isinstance(value, list) for uuid in value} <= set(uuids)
    by_uuid = ({each["HostID"]: each for each in table} for table in tables)
    others = _leaves(raw[: len(LATENCIES)], LATENCIES), _leaves(timeouts, TIMEOUTS), _leaves(warnings, WARNINGS)
    return Liveset(status, local["HostID"], *by_uuid, *others)
