"""Load by coreline-bench on a topic that exists: records of 1 KiB, by default with acks=1."""

import contextlib
import functools
import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from rig.figures import histogram_quantile
from rig.stage import PATIENCE_S, Server, Stage, TrialError, run

RECORD_BYTES = 1024
WARMUP_S = 1


def produce(stage: Stage, server: Server, topic: str, scenario: str, *options: str) -> Any:
    """The result as JSON, valid or not."""
    file = stage.folder / "result.json"
    file.unlink(missing_ok=True)
    run([stage.bench, "run", scenario, *common(server, topic, file), *options], good_codes=(0, 1))
    result = json.loads(file.read_text())
    if result["measured"]["counts"]["acked"] == 0:
        raise TrialError(f"{server.name} acknowledged no record: {result['errors']}")
    return result


@contextlib.contextmanager
def running(
    stage: Stage, server: Server, topic: str, scenario: str, *options: str
) -> Iterator[Path]:
    """Produces until the block ends. Then the file has the result."""
    file = stage.folder / f"{topic}.json"
    file.unlink(missing_ok=True)
    command = [str(stage.bench), "run", scenario, *common(server, topic, file), *options]
    command += ["--warmup=0", "--duration=1h"]
    process = subprocess.Popen(
        command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    )
    try:
        yield file
    finally:
        has_ended_early = process.poll() is not None
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=PATIENCE_S)
    if has_ended_early or not file.exists():
        raise TrialError(f"the load on {topic} ended with {process.returncode}: {errors}")


def common(server: Server, topic: str, result: Path) -> list[str]:
    where = ["-b", server.address, f'--set=topic.existing=["{topic}"]', f"--json={result}"]
    # The trial has started this server, and some trials fill its disk on purpose.
    return [*where, "--yes", "--may-fill-disk", "--quiet", "--no-probe", "--set=warmup_max_s=0"]


def timed_options() -> list[str]:
    """As in the baseline, the generator's lateness is part of the latency."""
    options = ["--set=generator.spin_us=0", "--set=generator.late_limit_us=50000"]
    return [*options, "--set=generator.realtime=50"] if may_be_realtime() else options


def p99_us(
    stage: Stage, server: Server, topic: str, rate: str, seconds: int, linger_ms: int = 0
) -> float:
    """From when a record was due to its acknowledgement."""
    options = [f"--rate={rate}", f"--duration={seconds}", f"--warmup={WARMUP_S}"]
    options += [f"--set=producers.linger_ms={linger_ms}", *timed_options()]
    result = produce(stage, server, topic, "latency", *options)
    # Leaving such a run out would favour the server that has caused it.
    for reason in result["verdict"]["reasons"]:
        print(f"  a run on {server.name} counts, although {reason}")
    histogram = result["measured"]["latency"]["produce_response"]
    return histogram_quantile(histogram["grouping_power"], histogram["gap_count"], 0.99) / 1000


@functools.cache
def may_be_realtime() -> bool:
    return subprocess.run(["chrt", "--fifo", "1", "true"], capture_output=True).returncode == 0
