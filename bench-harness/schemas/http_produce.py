"""The row `http`: the rate of records that are produced over HTTP."""

import argparse
import base64
import json
import random

from rig import coreline
from rig.figures import Goal
from rig.report import Report
from rig.stage import Stage, TrialError, free_port
from schemas import wrk

RECORDS, RECORD_BYTES = 100, 1024
LUA = """
wrk.method = "POST"
wrk.path = "/topics/posted"
wrk.headers["Content-Type"] = "application/json"
wrk.body = [==[{body}]==]
"""


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """HTTP produce with 100 records of 1 KiB a request, flushed"""
    port = free_port()
    node = coreline.start(stage, "http", http_port=port)
    stage.create_topic(node, "posted", 1)
    values = (base64.b64encode(random.randbytes(RECORD_BYTES)).decode() for _ in range(RECORDS))
    lua = LUA.format(body=json.dumps({"records": [{"value": value} for value in values]}))
    rates = [
        RECORDS * wrk.highest_rate(stage, port, lua, options.seconds) for _ in range(options.runs)
    ]
    stored = int(coreline.field(port, "/topics/posted/partitions/0/offsets", "end_offset"))
    answered = sum(rates) * options.seconds
    # The rates are rounded.
    if stored < 0.99 * answered:
        raise TrialError(f"{answered:.0f} records were acknowledged, but only {stored} are stored")
    report.figure("records/s", rates, Goal(">=", 20_000))
    stage.end_all()
