#!/usr/bin/env python3
"""Damages one file of a data directory at a time and looks what becomes of it: `coreline log verify`, the next start, and every record with kcat.

Data directories are made by a real broker, with small and large segments, ended cleanly or killed at once. Then one file of a random kind is flipped, cut,
zeroed or removed. Fine is: everything is there; the start is refused by a sentence that says what to do; or records are missing and the client, the broker's
log and `verify` say so. Never: other records, a panic, a hang, missing records without a word.

    broker/tests/faults/damage.py [--rounds N] [--seed N]     # 6 damages a round, which takes about 15 s; needs kcat and target/debug/coreline (or $CORELINE)
"""

import argparse
import collections
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "bench-harness"))
from rig.coreline import try_start  # noqa: E402
from rig.stage import Server, Stage, staged  # noqa: E402

CORELINE = os.path.realpath(os.environ.get("CORELINE", "target/debug/coreline"))
TOPICS = "abc"
SEGMENT_BYTES = [1_500, 30_000, 100_000, 1 << 30]
DAMAGES_PER_ROUND = 6
# Seconds.
STARTS_WITHIN, STOPS_WITHIN, READ_WITHIN = 60, 60, 30
# What the log says of records that are missing.
TOLD = re.compile(r"ERROR|frame was being written|are gone")
# What `verify` says of anything.
FOUND = re.compile("^(note|repairable|DAMAGE)", re.MULTILINE)


def start(stage: Stage, data: str) -> Server:
    """A running broker, or one whose start was refused: then its port is 0."""
    return try_start(stage, data, ["--shards=2"], STARTS_WITHIN)


def stop(broker: Server, how: signal.Signals = signal.SIGTERM) -> bool:
    """True unless it hangs."""
    broker.process.send_signal(how)
    try:
        broker.process.wait(STOPS_WITHIN)
        return True
    except subprocess.TimeoutExpired:
        broker.process.kill()
        broker.process.wait()
        return False


def fill(stage, rng, data):
    """Lets brokers write into a new directory; the records of each topic, and how the last one ended."""
    records = {topic: [] for topic in TOPICS}
    segment_bytes = rng.choice(SEGMENT_BYTES)
    for life in range(rng.randint(1, 2)):
        broker = start(stage, data)
        assert broker.port, broker.log()
        for topic in TOPICS if life == 0 else "":
            config = ["-p", "1", "-c", f"internal.segment.bytes={segment_bytes}", "-b", broker.address]
            subprocess.run([CORELINE, "topic", "create", topic, *config], check=True, capture_output=True)
        for _ in range(rng.randint(1, 4)):
            topic = rng.choice(TOPICS)
            begin = len(records[topic])
            new = [f"{topic} {begin + number} {'x' * rng.randint(0, 200)}" for number in range(rng.randint(1, 800))]
            batch = min(segment_bytes // 3, rng.choice([500, 5_000, 100_000]))
            produce = ["kcat", "-P", "-b", broker.address, "-t", topic, "-X", "acks=all", "-X", f"batch.size={batch}"]
            subprocess.run(produce, input="\n".join(new) + "\n", text=True, check=True, capture_output=True)
            records[topic] += new
            time.sleep(rng.choice([0, 0, 3 * rng.random()]))
        end = rng.choice([signal.SIGTERM, signal.SIGKILL, signal.SIGKILL])
        assert stop(broker, end), "no clean stop"
    return records, end.name


def damage(rng, data):
    """Damages one file; what was done."""
    kinds = collections.defaultdict(list)
    for folder, _, names in os.walk(data):
        for path in (os.path.join(folder, name) for name in names):
            if os.path.getsize(path) > 0:
                kinds[os.path.basename(folder)[:6], re.sub(r"[0-9a-f]{8,}", "N", os.path.basename(path))].append(path)
    path = rng.choice(sorted(kinds[rng.choice(sorted(kinds))]))
    with open(path, "rb") as file:
        content = bytearray(file.read())
    used = max(len(content.rstrip(b"\0")), 1)
    at, how = rng.randrange(used), rng.choice(["flip", "flip", "cut", "cut in padding", "zeros", "removed"])
    if how == "flip":
        content[at] ^= 1 << rng.randrange(8)
    elif how == "zeros":
        at -= at % 4096
        content[at : at + 4096] = bytes(len(content[at : at + 4096]))
    elif how.startswith("cut"):
        at = at if how == "cut" else rng.randrange(len(content))
        del content[at:]
    os.remove(path)
    if how != "removed":
        with open(path, "wb") as file:
            file.write(content)
    return how, f"{how} at byte {at} of {used} in {os.path.relpath(path, data)}"


def judge(stage, data, records):
    """What became of a damaged directory, and what is wrong with that."""
    verify = subprocess.run([CORELINE, "log", "verify", data], capture_output=True, text=True)
    says_damage = "DAMAGE" in verify.stdout
    wrong = [] if verify.returncode in (0, 1) else [f"verify ended with {verify.returncode}: {verify.stderr}"]
    broker = start(stage, data)
    if not broker.port:
        sentence = next((line for line in broker.log().splitlines() if line.startswith("coreline:")), "")
        if not re.search("[Rr]estore|bring", sentence) or broker.process.poll() is None:
            wrong.append(f"the start ended without advice: {broker.log()[-500:]}")
        broker.process.kill()
        return "the start was refused", wrong if says_damage else [*wrong, f"verify did not say so: {sentence}"]
    missing = False
    for topic, expected in records.items():
        consume = ["kcat", "-C", "-b", broker.address, "-t", topic, "-o", "beginning", "-e", "-q"]
        try:
            read = subprocess.run(consume, capture_output=True, timeout=READ_WITHIN)
            found, refused = read.stdout.decode(errors="replace").split("\n")[:-1], read.returncode != 0
        except subprocess.TimeoutExpired as late:
            found, refused = (late.stdout or b"").decode(errors="replace").split("\n")[:-1], True
        if found == expected:
            continue
        missing = True
        known = set(found)
        if [record for record in expected if record in known] != found:
            wrong.append(f"{topic}: other records than were written")
        elif not (refused or TOLD.search(broker.log())) or not FOUND.search(verify.stdout):
            wrong.append(f"{topic}: {len(found)} of {len(expected)} records, without a word")
    if "panicked" in broker.log():
        wrong.append("a panic")
    if not stop(broker):
        wrong.append("it did not stop")
    return "records are missing, and it is said" if missing else "everything is there", wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seed", type=int, default=1, help="of the first round; the next ones count on")
    args = parser.parse_args()
    outcomes, failures = collections.Counter(), 0
    for seed in range(args.seed, args.seed + args.rounds):
        rng = random.Random(seed)
        with staged(Path(CORELINE)) as stage:
            records, end = fill(stage, rng, f"{stage.folder}/data")
            for _ in range(DAMAGES_PER_ROUND):
                copy = f"{stage.folder}/copy"
                shutil.copytree(f"{stage.folder}/data", copy, ignore=shutil.ignore_patterns("operator.sock"))
                how, what = damage(rng, copy)
                outcome, wrong = judge(stage, copy, records)
                outcomes[how, outcome] += 1
                failures += bool(wrong)
                for why in wrong:
                    print(f"FAILED: seed {seed}, after {end}, {what}: {why}", flush=True)
                shutil.rmtree(copy)
    for (how, outcome), count in sorted(outcomes.items()):
        print(f"{count:5} {how}: {outcome}")
    print(f"{failures} of {sum(outcomes.values())} failed")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
