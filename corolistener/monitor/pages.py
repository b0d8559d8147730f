"""Collects the data of each page, and renders its template. Templates escape every value."""

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import jinja2
from markupsafe import Markup

from corolistener.answers.history import Event, Incident
from corolistener.answers.status import Status
from corolistener.core.model.sizes import format_bytes
from corolistener.diagnosis.causes import group_by_cause
from corolistener.diagnosis.problems import healthy_duties
from corolistener.diagnosis.verdict import judge_cluster
from corolistener.diagnosis.vms import count_unprotected, unknown_vm_lines
from corolistener.monitor import cluster
from corolistener.monitor.questions import Answer, Questions
from corolistener.monitor.snapshot import EVENTS_S, Snapshot, Watcher
from corolistener.monitor.timeline import Picture
from corolistener.text import (
    database_text,
    event_text,
    health_text,
    history_text,
    incident_text,
    mirror_text,
    render,
    unprotected_text,
    vm_text,
    why_text,
)
from corolistener.wire.control.arguments import replace_control_characters

Query = dict[str, list[str]]
Data = dict[str, Any]
ROWS = 100
"""The number of rows of a table on one page."""
ONGOING_S = 2.0
WAIT_S = 0.4
"""How long a page waits for an answer. After that it is sent without the answer, and its next update brings it."""
KEEP_S = 120.0


class Missing(Exception):
    """The address names a node, VM or incident that does not exist."""


class View:
    """What one request sees. Each coroutine returns the data of the template that has its name."""

    def __init__(self, snapshot: Snapshot, status: Status, fleet: cluster.Fleet, questions: Questions, query: Query) -> None:
        self.snapshot = snapshot
        self.fleet = fleet
        self._questions = questions
        self._query = query
        self.status = snapshot.diagnose(status)
        self.names = vm_text.node_names(status["nodes"])
        self.nodes = cluster.node_rows(self.status, snapshot)

    def query_parameter(self, name: str) -> str:
        """Return a parameter of the address, or ''."""
        return self._query.get(name, [""])[-1]

    async def _ask_daemon(self, verb: str, args: Data, basis: object, keep_s: float = KEEP_S, wait_s: float = WAIT_S) -> Answer:
        return await self._questions.ask(verb, args, basis, keep_s, wait_s)

    async def _fetch_report(self, incident: Incident, wait_s: float = WAIT_S) -> Answer:
        # A lost node's own events arrive when it is back, and that changes the epoch.
        basis = (incident, self.status["epoch"], incident.get("left_behind") and self.snapshot.revision)
        keep_s = ONGOING_S if incident["ms"] is None else 5 * KEEP_S
        answer = await self._ask_daemon("incident", {"id": incident["id"]}, basis, keep_s, wait_s)
        outdated = answer.value and (answer.value["ms"], answer.value["failures"]) != (incident["ms"], incident["failures"])
        return Answer() if outdated else answer  # the chart must not contradict its headline

    async def _fetch_events(self, plain: bool = True, wait_s: float = WAIT_S, **about: object) -> Answer:
        basis = (self.snapshot.newest, self.snapshot.revision)
        return await self._ask_daemon("events", {"plain": plain, **about}, basis, EVENTS_S, wait_s)

    def _paginate(self, rows: list[Any]) -> Data:
        last = max(1, -(-len(rows) // ROWS))
        asked = self.query_parameter("page")[:9]
        page = min(max(int(asked), 1), last) if asked.isdecimal() else 1
        others = [(name, each) for name, some in self._query.items() for each in some if name != "page"]
        links = [f"?{urlencode([*others, ('page', each)])}" if 1 <= each <= last else "" for each in (page - 1, page + 1)]
        first = (page - 1) * ROWS
        return {"rows": rows[first : first + ROWS], "first": first, "total": len(rows), "links": links}

    def _require_node_row(self, text: str) -> cluster.NodeRow:
        found = [row for row in self.nodes if str(row.id) == text] or [row for row in self.nodes if row.name == text]
        if not found:
            raise Missing(f"There is no node {text!r}.")
        return found[0]

    async def overview(self) -> Data:
        latest = self.snapshot.incidents[-1] if self.snapshot.incidents else None
        return {
            "problems": group_by_cause(self.status["problems"]),
            "duties": healthy_duties(self.status),
            "latest": latest,
            "report": latest and await self._fetch_report(latest, 0.05),
            "events": await self._fetch_events(wait_s=0.05, most=13),
        }

    async def node(self) -> Data:
        row = self._require_node_row(self.query_parameter("id"))
        replicas = self.status["database"]["replicas"] if self.status["database"] else []
        return {
            "row": row,
            "problems": [each for each in group_by_cause(self.status["problems"]) if each.concerns_node(row.id)],
            "duties": healthy_duties(self.status) if row.master else [],
            "replica": next((database_text.describe_replica(each) for each in replicas if each["node"] == row.id), ""),
            "paged": self._paginate(self.fleet.on.get(row.id, [])),
            "events": await self._fetch_events(node=row.id, most=40),
        }

    async def vms(self) -> Data:
        part = self.query_parameter("name").strip().casefold()
        state = self.query_parameter("state")
        rows = self.fleet.troubled if state == "troubled" else [row for row in self.fleet.rows if state in ("", row.state)]
        return {"paged": self._paginate([row for row in rows if part in row.line.name.casefold()])}

    async def vm(self) -> Data:
        name = self.query_parameter("name")
        if (vm := self.snapshot.vms.get(name)) is None:
            raise Missing(f"No protected VM is named {name!r}." if self.snapshot.listed else "The VMs are still being fetched.")
        plan, explained, decision, events = await asyncio.gather(
            self._ask_daemon("plan", {"lose": [vm["node"]]}, self.snapshot.revision),
            self._ask_daemon("vms", {"names": [name], "explain": True}, self.snapshot.revision),
            self._ask_daemon("decision", {"vm": name}, (vm["node"], vm["to"], vm["generation"]), 5 * KEEP_S),
            self._fetch_events(vm=name, most=40),
        )
        candidates = (explained.value or {}).get("candidates", ()) if self.status["quorate"] else ()
        return {
            "row": cluster.vm_row(vm, self.names),
            "plan": plan,
            "candidates": sorted(candidates, key=lambda each: (bool(each["obstacle"]), -each["free_mib"])),
            "decision": decision,
            "events": events,
        }

    async def incidents(self) -> Data:
        return {"paged": self._paginate(list(reversed(self.snapshot.incidents)))}

    async def incident(self) -> Data:
        found = next((each for each in self.snapshot.incidents if each["id"] == self.query_parameter("id")), None)
        if found is None:
            raise Missing(self.snapshot.no_history or f"No incident {self.query_parameter('id')!r} is known.")
        report = await self._fetch_report(found)
        rows = incident_text.outage_rows(report.value, self.names) if report.value else []
        return {"incident": found, "report": report, "paged": self._paginate(rows)}

    async def events(self) -> Data:
        show = self.query_parameter("show")
        words = self.query_parameter("text").casefold().split()
        answer = await self._fetch_events(plain=show != "all")
        events = [each for each in (answer.value or {}).get("events", ()) if self._mentions_all(each, words)]
        if show == "problems":
            events = [each for each in events if each["severity"] != "INFO"]
        return {"events": answer, "shown": events}

    def _mentions_all(self, event: Event, words: list[str]) -> bool:
        text = (f"{event['code']} {event_text.describe_event(event, self.names)}").casefold()
        return all(word in text for word in words)

    async def plan(self) -> Data:
        lose = sorted({self._require_node_row(each).id for each in self._query.get("lose", ())})
        plan = await self._ask_daemon("plan", {"lose": lose}, self.snapshot.revision) if lose else Answer()
        answer = plan.value or {}
        gains = dict[int, int]()
        for each in answer.get("placements", ()):
            gains[each["to"]] = gains.get(each["to"], 0) + 1
        rows = [*answer.get("owed", ()), *answer.get("frozen", ()), *answer.get("placements", ())]
        unmanaged = sum(each["count"] for each in answer.get("unprotected_by_node", ()))
        return {"lose": lose, "plan": plan, "gains": gains, "unmanaged": unmanaged, "paged": self._paginate(rows)}


PAGES: dict[str, Callable[[View], Awaitable[Data]]] = {
    "/": View.overview,
    "/node": View.node,
    "/vms": View.vms,
    "/vm": View.vm,
    "/incidents": View.incidents,
    "/incident": View.incident,
    "/events": View.events,
    "/plan": View.plan,
}


def _make_printable(value: object) -> object:
    """Replace control characters, changes of the writing direction and invalid Unicode: escaping would leave them."""
    return replace_control_characters(value) if type(value) is str and not value.isprintable() else value


def _mark_up_commands(sentence: str) -> Markup:
    """Escape a sentence, and set the commands in it, which are between backticks, as code."""
    parts = str(_make_printable(sentence)).split("`")
    if len(parts) % 2 == 0:
        parts = ["`".join(parts)]
    return Markup().join(Markup("<code>{}</code>").format(part) if at % 2 else part for at, part in enumerate(parts))


def _format_age(time: str) -> str:
    ms = int((datetime.now(UTC) - datetime.fromisoformat(time)).total_seconds() * 1000)
    return "just now" if ms < 10_000 else f"{' '.join(render.duration(ms).split()[:2])} ago"


def _format_time_or_date(time: str) -> str:
    """Return the time of day, or the date if it is not today."""
    return time[11:19] if time[:10] == datetime.now(UTC).date().isoformat() else time[:10]


class Pages:
    """Renders pages. `edition` identifies the static files. `in_cockpit` adds the buttons that cockpit/commands.js runs."""

    def __init__(self, watcher: Watcher, questions: Questions, edition: str, in_cockpit: bool) -> None:
        self._watcher = watcher
        self._questions = questions
        self._fleet = cluster.Fleet(watcher.snapshot)
        self._templates = jinja2.Environment(
            loader=jinja2.FileSystemLoader(Path(__file__).with_name("templates")),
            autoescape=True,
            finalize=_make_printable,
            undefined=jinja2.StrictUndefined,
            auto_reload=False,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        texts = (database_text, event_text, health_text, history_text, incident_text, mirror_text, render, vm_text, why_text)
        self._templates.globals |= {each.__name__.rpartition(".")[2]: each for each in (*texts, unprotected_text, cluster)}
        self._templates.globals |= {"edition": edition, "in_cockpit": in_cockpit, "Picture": Picture}
        self._templates.globals |= {"count_unprotected": count_unprotected, "judge_cluster": judge_cluster}
        self._templates.globals["unknown_vm_lines"] = unknown_vm_lines
        self._templates.filters |= {
            "said": _mark_up_commands,
            "ago": _format_age,
            "memory": vm_text.format_mib,
            "bytes": format_bytes,
            "duration": render.duration,
        }
        self._templates.filters["clock"] = _format_time_or_date
        self._templates.filters["quoted"] = lambda text: quote(text, safe="", errors="replace")
        for name in self._templates.list_templates():
            self._templates.get_template(name)

    async def render(self, path: str, query: Query) -> str:
        """Return the page at a path of PAGES. Raises Missing."""
        snapshot = self._watcher.snapshot
        if snapshot.status is None:
            return self._render_template("base", path, snapshot, {})
        if self._fleet.revision != snapshot.revision:
            self._fleet = cluster.Fleet(snapshot)
        view = View(snapshot, snapshot.status, self._fleet, self._questions, query)
        return self._render_template(
            PAGES[path].__name__, path, snapshot, {"view": view, "names": view.names} | await PAGES[path](view)
        )

    def render_not_found(self, path: str, missing: Missing) -> str:
        """Return the page that says what does not exist."""
        return self._render_template("base", path, self._watcher.snapshot, {"missing": str(missing)})

    def _render_template(self, template: str, path: str, snapshot: Snapshot, data: Data) -> str:
        return self._templates.get_template(f"{template}.html").render(data, path=path, s=snapshot, status=snapshot.status)
