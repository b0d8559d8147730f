"""A real Prometheus with the shipped alert rules, and the queries of the shipped dashboard."""

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from lab.machine import CHECKOUT
from lab.terminal import Run

RULES, DASHBOARD = CHECKOUT / "conf/prometheus/alerts.yml", CHECKOUT / "conf/grafana/dashboard.json"
ADDRESS = "127.0.0.1:9090"


def command(directory: Path, seen_as: str, job: dict[str, object]) -> list[str]:
    """Write the files into `directory`, which Prometheus knows as `seen_as`. Alerts fire after 2 s, and not after minutes."""
    (directory / "alerts.yml").write_text(re.sub(r"(?m)^( +for:) .*", r"\1 2s", RULES.read_text()))
    config = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
        "rule_files": ["alerts.yml"],
        "scrape_configs": [{"job_name": "corolistener", **job}],
    }
    (directory / "prometheus.yml").write_text(json.dumps(config))
    files = (f"--config.file={seen_as}/prometheus.yml", f"--storage.tsdb.path={seen_as}/data")
    return ["prometheus", *files, f"--web.listen-address={ADDRESS}"]


def query(run: Run, expression: str) -> list[tuple[dict[str, str], float]]:
    """Return the labels and the value of each series. `run` runs a program on the machine of Prometheus."""
    found = json.loads(run(["promtool", "query", "instant", "-o", "json", f"http://{ADDRESS}", expression]).stdout)
    return [(each["metric"], float(each["value"][1])) for each in found]


def firing(run: Run) -> Sequence[tuple[str, str]]:
    """Return the name and the node of each alert that fires, except the general one."""
    found = query(run, 'ALERTS{alertstate="firing", alertname!="CorolistenerProblem"}')
    return sorted((labels["alertname"], labels.get("node", "")) for labels, _ in found)


def dashboard(cluster: str) -> Iterator[tuple[str, str, list[str]]]:
    """Yield each query as Grafana sends it, with the title of its panel and the labels that its legend needs."""
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel["targets"]:
            expression = target["expr"].replace("$cluster", cluster).replace("$__rate_interval", "1m")
            yield panel["title"], expression, re.findall(r"\{\{(\w+)\}\}", target["legendFormat"])
