"""The row `registry`: restart, memory and lookups of a node with many schemas."""

import argparse
import json
import time

from rig import coreline
from rig.figures import Goal
from rig.report import Report
from rig.stage import Server, Stage, TrialError, free_port
from schemas import wrk

# Memory is read this long after a start.
SETTLE_S = 1


def schema_of(number: int) -> str:
    """An Avro record of 2 KiB."""
    fields = [
        {"name": f"field_{number:05}_{at:02}", "type": "int", "doc": "d" * 79} for at in range(16)
    ]
    return json.dumps({"type": "record", "name": "R", "fields": fields}, separators=(",", ":"))


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """restart, memory and lookups with many schemas of 2 KiB"""
    count, port = options.schemas, free_port()
    # A first start differs from a restart, so the empty node is restarted too.
    node = coreline.start(stage, "registry", http_port=port)
    node, _ = restart(stage, node, port)
    empty_mib = node.memory_mib("VmRSS")
    import_schemas(stage, node, count)
    seconds, more_mib, peak_mib = [], [], []
    for _ in range(options.runs):
        node, ready_s = restart(stage, node, port)
        seconds.append(ready_s)
        more_mib.append(node.memory_mib("VmRSS") - empty_mib)
        peak_mib.append(node.memory_mib("VmHWM") - empty_mib)
    if coreline.field(port, f"/schemas/ids/{count}", "schema") != schema_of(count):
        raise TrialError(f"schema {count} is not the one that was imported")
    report.figure("restart, s", seconds, Goal("<", 1))
    report.figure("MiB more than without schemas", more_mib, Goal("<", 100))
    report.figure("the same at the peak of the start", peak_mib)
    subjects = subject_of(count)
    paths = {
        "by id": f'"/schemas/ids/" .. math.random({count})',
        "of a latest version": f'"/subjects/" .. math.random({subjects}) .. "/versions/latest"',
    }
    for name, path in paths.items():
        lua = f'request = function() return wrk.format("GET", {path}) end'
        rates = [wrk.highest_rate(stage, port, lua, options.seconds) for _ in range(options.runs)]
        report.figure(f"lookups/s {name}", rates, Goal(">=", 5000))
    stage.end_all()


def restart(stage: Stage, node: Server, port: int) -> tuple[Server, float]:
    """Also returns the seconds from the start of the process until it was ready."""
    coreline.stop(node)
    began = time.monotonic()
    node = coreline.start(stage, node.name, http_port=port)
    ready_s = time.monotonic() - began
    time.sleep(SETTLE_S)
    return node, ready_s


def subject_of(schema_id: int) -> int:
    """Subjects are numbered from 1 and have two versions."""
    return (schema_id + 1) // 2


def import_schemas(stage: Stage, node: Server, count: int) -> None:
    versions = [
        {
            "subject": str(subject_of(schema_id)),
            "version": 2 - schema_id % 2,
            "id": schema_id,
            "schema": schema_of(schema_id),
        }
        for schema_id in range(1, count + 1)
    ]
    file = node.folder / "schemas.json"
    file.write_text(json.dumps(versions))
    stage.ask(node, "schema", "import", "--from", file)
