"""Passes orders between services. Each order ends exactly once, as shipped or as a dead letter.

orders -> payments -> orders.paid -> shipping -> orders.shipped
                   -> orders.retry-1 -> orders.retry-2 -> orders.retry-3 (passing failures)
                   -> orders.dead (declined, unreadable, or out of attempts)
"""

import json
import random
import time
import uuid
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

from confluent_kafka import Message

from kit import rows
from kit.kafka import Kafka, Record, header, origin, stop, text
from kit.launch import Parts, launch, options, show

RETRIES = 3
# A batch of slow payments must end within max.poll.interval.ms, which is five minutes.
BATCH_ORDERS, GATEWAY_SECONDS = 25, 5


def pay(args: Namespace, retry: int, message: Message) -> Record:
    """Each delay has its own topic and consumer, so a waiting order holds up none that is due."""
    if retry:
        delay = args.backoff * 2 ** (retry - 1)
        time.sleep(min(delay, max(0, message.timestamp()[1] / 1000 + delay - time.time())))
    result = Record(f"{args.topic}.paid", message.key(), message.value())
    result.headers["origin"] = header(message, "origin") or origin(message)
    result.headers["attempts"] = str(retry + 1)
    try:
        order = rows.parse_json(message.value())
        result.key = rows.field(order, "id")
        if rows.amount(order, "amount") <= 0:
            raise ValueError("the amount is not positive")
        if args.gateway:
            charge(args.gateway, order)
        else:
            simulate_charge(order, retry)
    except (ValueError, OSError, HTTPException) as error:
        is_final = isinstance(error, ValueError) or retry == RETRIES
        result.topic = f"{args.topic}.dead" if is_final else f"{args.topic}.retry-{retry + 1}"
        result.headers["error"] = str(error)
    return result


def charge(url: str, order: rows.Row) -> None:
    """No transaction undoes a call. After a crash it is repeated, with the same key."""
    key = quote(rows.field(order, "id"))
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    try:
        urlopen(Request(url, json.dumps(order).encode(), headers), timeout=GATEWAY_SECONDS).close()
    except HTTPError as error:
        if error.code >= 500 or error.code in (408, 429):
            raise
        raise ValueError(f"declined: {error}") from error


def simulate_charge(order: rows.Row, retry: int) -> None:
    card = rows.field(order, "card", default="good")
    if card == "declined":
        raise ValueError("declined")
    if card == "down" or (card == "flaky" and retry < 2):
        raise TimeoutError("the bank does not answer")


def ship(args: Namespace, message: Message) -> Record:
    shipped = Record(f"{args.topic}.shipped", message.key(), message.value())
    shipped.headers = dict(message.headers() or []) | {"parcel": uuid.uuid4().hex[:12]}
    return shipped


def notify(batch: list[Message]) -> None:
    for message in batch:
        detail = header(message, "error") or f"parcel {header(message, 'parcel')}"
        attempt = header(message, "attempts")
        show(f"{message.topic():16} {text(message.key())}  attempt {attempt}: {detail}")


def samples(args: Namespace) -> Iterator[rows.Row]:
    while not args.no_samples and not stop.wait(0.5):
        card = random.choice(["good"] * 7 + ["flaky", "down", "declined"])
        yield {"id": uuid.uuid4().hex[:8], "amount": random.randint(5, 200), "card": card}


def build(kafka: Kafka, args: Namespace) -> Parts:
    if args.file:
        rows.check_file(args.file, lambda row: rows.field(row, "id"))
    topic = args.topic
    retries = [f"{topic}.retry-{n + 1}" for n in range(RETRIES)]
    news = [*retries, f"{topic}.shipped", f"{topic}.dead"]
    kafka.create(topic, f"{topic}.paid", *news)
    orders = rows.read_file(args.file) if args.file else samples(args)
    records = (Record(topic, rows.field(row, "id"), json.dumps(row)) for row in orders)
    serve = partial(kafka.transform, batch_records=BATCH_ORDERS)
    parts: Parts = {
        "shop": partial(kafka.send, f"{topic}.shop", records),
        "shipping": partial(serve, f"{topic}.shipping", f"{topic}.paid", partial(ship, args)),
        "notices": partial(kafka.follow, f"{topic}.notices", news, notify),
    }
    for retry, source in enumerate([topic, *retries]):
        name = f"{source}.payments"
        parts[name] = partial(serve, name, source, partial(pay, args, retry))
    return parts


if __name__ == "__main__":
    parser = options(__doc__, "orders")
    add = parser.add_argument
    add("file", nargs="?", type=Path, help="CSV or JSON lines with the fields id and amount")
    add("--gateway", metavar="URL", help="POST each payment there instead of simulating it")
    add("--backoff", type=float, default=1, metavar="SECONDS", help="first delay; it doubles (1)")
    arguments = parser.parse_args()
    if not 0 <= arguments.backoff <= 30:
        parser.error("--backoff must be between 0 and 30 seconds")
    if arguments.gateway and not arguments.gateway.startswith(("http://", "https://")):
        parser.error("--gateway must begin with http:// or https://")
    launch(arguments, build, watch=f"{arguments.topic}.shipped")
