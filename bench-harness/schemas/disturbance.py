"""The row `disturbance`: what a busy registry costs a producer on the same node."""

import argparse
import json
import threading
from concurrent.futures import ThreadPoolExecutor

from rig import coreline, load
from rig.figures import Goal
from rig.report import Report
from rig.stage import Stage, TrialError, free_port, in_turns
from schemas import wrk
from schemas.registry import schema_of

RECORDS_PER_S = "2000"
# Five connections that wait 9 ms after each answer make about 500 lookups a second.
CONNECTIONS = 5
LUA = 'wrk.path = "/schemas/ids/{schema_id}"\ndelay = function() return 9 end'
LOOKUPS_PER_S_MIN = 400
# The answers when a job has used up its CPU time, or on a busy host its time by the clock.
LIMITS = ("was stopped", "did not answer within")


def row(stage: Stage, options: argparse.Namespace, report: Report) -> None:
    """a producer's p99 beside 500 lookups a second and a parser at its limit"""
    port = free_port()
    # A flush would hide the disturbance in its own spread.
    node = coreline.start(stage, "disturbance", coreline.REPLICATED, http_port=port)
    schema_id = coreline.field(port, "/subjects/known/versions", "id", {"schema": schema_of(1)})
    stage.create_topic(node, "quiet", 1)
    lua, lookups_per_s = LUA.format(schema_id=schema_id), []

    def alone() -> float:
        return load.p99_us(stage, node, "quiet", RECORDS_PER_S, options.seconds)

    def disturbed() -> float:
        is_over = threading.Event()
        with (
            ThreadPoolExecutor(1) as pool,
            wrk.running(stage, port, lua, options.seconds + 600, CONNECTIONS) as lookups,
        ):
            parsing = pool.submit(occupy_parser, port, is_over)
            try:
                figure = alone()
            finally:
                is_over.set()
            lookups.interrupt()
            lookups_per_s.append(lookups.rate())
            parsing.result()
        return figure

    stage.switch_to(node)
    p99 = in_turns({"disturbed": disturbed, "alone": alone}, options.rounds)
    for name, values in p99.items():
        report.figure(f"{name}: p99 us", values)
    report.figure("lookups/s", lookups_per_s, Goal(">=", LOOKUPS_PER_S_MIN))
    report.ratio("p99, disturbed / alone", p99["disturbed"], p99["alone"], Goal("<=", 1.2))
    stage.end_all()


def occupy_parser(port: int, is_over: threading.Event) -> None:
    """Returns when the parser has given up its last job."""
    while not is_over.is_set():
        _, text = coreline.exchange(port, "/subjects/slow/versions", {"schema": endless_schema()})
        if not any(limit in text for limit in LIMITS):
            raise TrialError(f"the parser did not reach its limit: {text}")


def endless_schema() -> str:
    """An Avro schema whose default fits neither branch of a union, on the last of 60 levels."""
    default: object = 0
    for _ in range(60):
        default = {"f": default}
    inner = {"type": "record", "name": "B", "fields": [{"name": "f", "type": ["A", "B"]}]}
    field = {"name": "f", "type": ["A", inner], "default": default}
    return json.dumps({"type": "record", "name": "A", "fields": [field]})
