"""A Prometheus with the package's rules and the manual's job, and the questions to it."""

import json
import re
import urllib.parse
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from rig.coreline import exchange
from rig.stage import HOST, Stage, TrialError, free_port

BROKER = Path(__file__).parents[2] / "broker"
RULES = (BROKER / "package/monitoring/alerts.yml").read_text()
ALERTS: list[str] = re.findall(r"- alert: Coreline(\w+)", RULES)
MANUAL = (BROKER / "docs/operate/monitoring.md").read_text()
# A wait of a few scrapes is what keeps an alert from firing in passing, so it is not divided.
WAIT_S_MIN = 15


def hurried(rules: str, divisor: int) -> str:
    """The rules with shorter waits. Their expressions stay as they are.

    >>> hurried("for: 5m, for: 1m, for: 10s, x[5m]", 10)
    'for: 30s, for: 15s, for: 10s, x[5m]'
    """

    def shorter(wait: re.Match[str]) -> str:
        return f"for: {max(int(wait[1]) * 60 // divisor, WAIT_S_MIN)}s"

    return re.sub(r"for: (\d+)m", shorter, rules)


class Prometheus:
    def __init__(
        self, stage: Stage, nodes: Sequence[int], watcher: int, hurry: int, every_s: int
    ) -> None:
        """`nodes` and `watcher` are the ports of their metrics; 0 for no watcher."""
        home = stage.home("prometheus")
        (home / "alerts.yml").write_text(hurried(RULES, hurry))
        job = MANUAL.split("```yaml\n")[1].split("[node1:")[0].replace("/usr/share/coreline/", "")
        text = f"global: {{scrape_interval: {every_s}s, evaluation_interval: 3s}}\n"
        text += f"{job}{[f'{HOST}:{port}' for port in nodes]}\n"
        if watcher:
            targets = f"[{{targets: ['{HOST}:{watcher}']}}]"
            text += f"  - {{job_name: coreline-watch, static_configs: {targets}}}\n"
        (home / "prometheus.yml").write_text(text)
        port = free_port()
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
        command = ["prometheus", *options, f"--web.listen-address={HOST}:{port}"]
        self.server = stage.start("prometheus", port, command)

        def has_scraped() -> bool:
            try:
                return len(self.ask("count_over_time(up[1m]) > 1")) == len(nodes) + bool(watcher)
            except (OSError, TrialError):
                return False

        self.server.until("two scrapes of each target", has_scraped, pause_s=1)

    def get(self, path: str) -> Any:
        status, text = exchange(self.server.port, f"/api/v1/{path}")
        if status != 200:
            raise TrialError(f"Prometheus answered {status}: {text}")
        return json.loads(text)["data"]

    def ask(self, query: str) -> list[Any]:
        return list(self.get(f"query?{urllib.parse.urlencode({'query': query})}")["result"])

    def active(self, state: str) -> dict[str, str]:
        """The alerts that are `pending` or `firing`, each with the time when its wait began."""
        return {
            alert["labels"]["alertname"].removeprefix("Coreline"): alert["activeAt"]
            for alert in self.get("alerts")["alerts"]
            if alert["state"] == state
        }

    def panel(self, title: str) -> list[float]:
        """What a panel of the dashboard shows now."""
        panels = json.loads((BROKER / "package/monitoring/dashboard.json").read_text())["panels"]
        query = next(panel for panel in panels if panel["title"] == title)["targets"][0]["expr"]
        query = query.replace("$job", "coreline").replace("$instance", ".*")
        return [float(series["value"][1]) for series in self.ask(query)]
