"""The table of `coreline-bench neighbours` for Kafka and Coreline."""

from typing import Any, NamedTuple

Json = dict[str, Any]
NEIGHBOURS = {
    "alone": "none",
    "recompression": "a producer whose batches the broker compresses",
    "zstd": "a producer of large zstd batches",
    "quota": "a producer over its quota",
    "stalled-reader": "consumers that do not read",
    "logins": "a storm of logins with TLS and SCRAM",
    "rebalances": "a storm of rebalances",
    "metadata": "a flood of Metadata requests",
}
# Coreline's p99 must not exceed this or Kafka's, whichever is larger.
P99_NS_MAX = 20_000_000
# The goal beyond that, as a share of Kafka's p99.
GOAL = 0.1


class Pair(NamedTuple):
    """The rows of both brokers for one neighbour."""

    name: str
    kafka: Json
    coreline: Json

    def tells(self) -> bool:
        return not self.kafka["cannot_tell"] and not self.coreline["cannot_tell"]

    def ratio(self) -> float:
        return float(self.coreline["p99_ns"] / self.kafka["p99_ns"])

    def verdict(self) -> str:
        if not self.tells():
            return "cannot tell"
        if self.name == "alone":
            return "-"
        if self.coreline["p99_ns"] > max(P99_NS_MAX, self.kafka["p99_ns"]):
            return "missed"
        return "met, and a tenth of Kafka's" if self.ratio() <= GOAL else "met"


def pairs(result: Json) -> list[Pair]:
    """Kafka is the first target. A row that a target did not reach cannot tell."""
    rows = [{row["neighbour"]: row for row in measured["rows"]} for measured in result["targets"]]
    kafka, coreline = [*rows, {}][:2]
    missing = {"cannot_tell": "not measured", "work": ""}
    return [
        Pair(name, kafka.get(name, missing), coreline.get(name, missing)) for name in NEIGHBOURS
    ]


def milliseconds(ns: int | None) -> str:
    if ns is None:
        return "-"
    return f"{ns / 1e6:,.0f}" if ns >= 100e6 else f"{ns / 1e6:.3g}"


def how(result: Json) -> str:
    targets: list[Json] = [measured["target"] for measured in result["targets"]]
    kafka, coreline = [*targets, {}][:2]
    commit = f" at {coreline['commit']}" if "commit" in coreline else ""
    host = result["host"]
    return (
        f"Measured: {coreline.get('version')}{commit}, Apache Kafka {kafka.get('version')}. "
        f"Host: {host.get('cpu_model') or 'unknown'}, CPUs {host.get('cpus_online')}. "
        f"One run of {result['duration_s']} s for each row, at {result['rate']:,} records/s; "
        f"the Metadata requests ask for {result['partitions']:,} partitions."
    )


def table(result: Json | None) -> str:
    """All rows, and the reasons of those that cannot tell."""
    if result is None:
        return "Not measured."
    out = [
        "| neighbour | Kafka: p50 / p99 / max, ms | Coreline | p99, Coreline / Kafka "
        "| requirement | its work on Kafka | on Coreline |",
        "|---|--:|--:|--:|---|---|---|",
    ]
    reasons = []
    for pair in pairs(result):
        sides = {"Kafka": pair.kafka, "Coreline": pair.coreline}
        times = [
            " / ".join(milliseconds(row.get(figure)) for figure in ("p50_ns", "p99_ns", "max_ns"))
            for row in sides.values()
        ]
        ratio = f"{pair.ratio():.3g}" if pair.tells() else "-"
        work = [row["work"] or "-" for row in sides.values()]
        cells = [f"{NEIGHBOURS[pair.name]} (`{pair.name}`)", *times, ratio, pair.verdict(), *work]
        out.append(f"| {' | '.join(cells)} |")
        reasons += [
            f"- `{pair.name}` on {side}: {row['cannot_tell']}."
            for side, row in sides.items()
            if row["cannot_tell"]
        ]
    return "\n\n".join(part for part in ("\n".join(out), "\n".join(reasons), how(result)) if part)


def is_of(result: Json, sha256: str) -> bool:
    """Whether all rows tell, and were measured on the Coreline with this checksum."""
    return (
        all(pair.tells() for pair in pairs(result))
        and result["targets"][1]["target"].get("sha256") == sha256
    )
