"""librdkafka's side of `agreement.py`: writes clicks in bursts, and reads clicks and prices."""

import itertools
import json
import random
import signal
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

TICKS_PER_S = 50
# Records per tick in each of ten seconds: 200 a second, and 3,000 in a burst.
PER_TICK = [4] * 8 + [60] * 2
PAGES = [f"/shop/{kind}/{item}" for kind in ("books", "lamps", "tools") for item in range(200)]
AGENTS = [f"Mozilla/5.0 (X11; Linux x86_64; rv:{n}.0) Gecko/20100101 Firefox/{n}.0" for n in (1, 2)]
BROKERS = {"bootstrap.servers": sys.argv[1]}
stopped = threading.Event()


def click() -> bytes:
    fields = {
        "time": time.time(),
        "session": f"{random.getrandbits(48):012x}",
        "page": random.choice(PAGES),
        "referrer": f"https://www.example.com{random.choice(PAGES)}",
        "agent": random.choice(AGENTS),
        "shown": random.sample(PAGES, random.randrange(8)),
    }
    return json.dumps(fields).encode()


def consume(group: str, topic: str) -> None:
    consumer = Consumer(BROKERS | {"group.id": group})
    consumer.subscribe([topic])
    while not stopped.is_set():
        consumer.consume(1000, 0.2)
    consumer.close()


signal.signal(signal.SIGTERM, lambda *_: stopped.set())
for reader in (("analytics", "clicks"), ("catalogue", "prices")):
    threading.Thread(target=consume, args=reader).start()
producer = Producer(BROKERS | {"compression.type": "zstd", "linger.ms": 20})
print("ready")
began = time.monotonic()
try:
    for tick in itertools.count():
        if stopped.wait(max(0, began + tick / TICKS_PER_S - time.monotonic())):
            break
        for _ in range(PER_TICK[tick // TICKS_PER_S % len(PER_TICK)]):
            producer.produce("clicks", click())
        producer.poll(0)
finally:
    stopped.set()
