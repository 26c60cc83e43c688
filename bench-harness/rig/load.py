"""Load by coreline-bench on a topic that exists: records of 1 KiB with acks=1."""

import functools
import json
import subprocess
from typing import Any

from rig.figures import histogram_quantile
from rig.stage import Server, Stage, TrialError, run

RECORD_BYTES = 1024
WARMUP_S = 1


def produce(stage: Stage, server: Server, topic: str, scenario: str, *options: str) -> Any:
    """The result as JSON, valid or not."""
    file = stage.folder / "result.json"
    file.unlink(missing_ok=True)
    where = ["-b", server.address, f'--set=topic.existing=["{topic}"]', f"--json={file}"]
    plain = ["--quiet", "--no-probe", "--set=warmup_max_s=0"]
    run([stage.bench, "run", scenario, *where, *plain, *options], good_codes=(0, 1))
    result = json.loads(file.read_text())
    if result["measured"]["counts"]["acked"] == 0:
        raise TrialError(f"{server.name} acknowledged no record: {result['errors']}")
    return result


def p99_us(
    stage: Stage, server: Server, topic: str, rate: str, seconds: int, linger_ms: int = 0
) -> float:
    """From when a record was due to its acknowledgement."""
    options = [f"--rate={rate}", f"--duration={seconds}", f"--warmup={WARMUP_S}"]
    options += [f"--set=producers.linger_ms={linger_ms}", "--set=generator.spin_us=0"]
    # As in the baseline, the generator's lateness is part of the latency.
    options.append("--set=generator.late_limit_us=50000")
    if may_be_realtime():
        options.append("--set=generator.realtime=50")
    result = produce(stage, server, topic, "latency", *options)
    # Leaving such a run out would favour the server that has caused it.
    for reason in result["verdict"]["reasons"]:
        print(f"  a run on {server.name} counts, although {reason}")
    histogram = result["measured"]["latency"]["produce_response"]
    return histogram_quantile(histogram["grouping_power"], histogram["gap_count"], 0.99) / 1000


@functools.cache
def may_be_realtime() -> bool:
    return subprocess.run(["chrt", "--fifo", "1", "true"], capture_output=True).returncode == 0
