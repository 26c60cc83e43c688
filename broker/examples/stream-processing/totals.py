"""Adds up amounts by key and window of event time, exactly once.

sales -> totals -> sales.totals (compacted: the newest record of a key and window is its total)
                -> sales.rejected (events that cannot be read)
"""

import decimal
import json
import random
import re
import sqlite3
from argparse import Namespace
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path

from confluent_kafka import Message

from kit import rows
from kit.kafka import Kafka, Record, header, origin, stop, text
from kit.launch import Parts, launch, options, show

EPOCH = datetime.fromtimestamp(0, UTC)
# Enough digits for every sum of what rows.amount accepts.
EXACT = decimal.Context(prec=300)


def add_up(kafka: Kafka, args: Namespace) -> None:
    """The output topic is also the state, so one transaction covers offsets, results and state.

    The working copy is a temporary file. No window has to close, and a late event still counts.
    """
    output = f"{args.topic}.totals"

    def restore() -> None:
        state.execute("CREATE TABLE totals (name TEXT PRIMARY KEY, value TEXT)")
        stored = ((text(message.key()), text(message.value())) for message in kafka.read(output))
        state.executemany("REPLACE INTO totals VALUES (?, ?)", stored)

    def add(message: Message) -> Record:
        try:
            key, window, amount = parse(rows.parse_json(message.value()), args)
        except ValueError as error:
            rejected = Record(f"{args.topic}.rejected", message.key(), message.value())
            rejected.headers = {"error": str(error), "origin": origin(message)}
            return rejected
        name = f"{key}@{window}/{args.window}s"
        found = state.execute("SELECT value FROM totals WHERE name = ?", [name]).fetchone()
        old = json.loads(found[0]) if found and found[0] else {"count": 0, "total": 0}
        total = f"{EXACT.add(decimal.Decimal(old['total']), amount):f}"
        new = {"key": key, "window": window, "count": old["count"] + 1, "total": total}
        value = json.dumps(new, ensure_ascii=False)
        state.execute("REPLACE INTO totals VALUES (?, ?)", [name, value])
        return Record(output, name, value)

    with closing(sqlite3.connect("")) as state:
        kafka.transform(output, args.topic, add, restore)


def parse(row: rows.Row, args: Namespace) -> tuple[str, str, decimal.Decimal]:
    """An event's key, the start of its window, and its amount."""
    given = rows.field(row, args.time)
    try:
        if args.time_format:
            time = datetime.strptime(given, args.time_format)
        elif re.fullmatch(r"\d{9,10}(\.\d+)?|\d{13}", given):
            time = datetime.fromtimestamp(int(given.split(".")[0][:10]), UTC)
        elif re.match(r"\d{9}", given):
            raise ValueError("the digits of another unit could pass for a date")
        else:
            time = datetime.fromisoformat(given)
        size = timedelta(seconds=args.window)
        start = EPOCH + (time.replace(tzinfo=time.tzinfo or UTC) - EPOCH) // size * size
    except (ValueError, OverflowError) as error:
        wanted = args.time_format or "ISO 8601, or Unix time in s or ms; see --time-format"
        raise ValueError(f"{args.time} {given!r:.60} is not {wanted}") from error
    if not args.decimal_comma and re.fullmatch(r"-?\d+,\d+", found := rows.field(row, args.amount)):
        raise ValueError(f"{args.amount} {found!r}: remove the comma, or use --decimal-comma")
    amount = rows.amount(row, args.amount, "," if args.decimal_comma else ".")
    return rows.field(row, args.key), f"{start:%FT%TZ}", amount


def report(batch: list[Message]) -> None:
    newest = {}
    for message in batch:
        if error := header(message, "error"):
            show(f"rejected {header(message, 'origin')}: {error}")
        else:
            newest[text(message.key())] = text(message.value())
    for name in sorted(newest):
        show(newest[name])


def samples(args: Namespace) -> Iterator[rows.Row]:
    while not args.no_samples and not stop.wait(0.5):
        shop, now = random.choice(["Lisbon", "Osaka", "Quito"]), datetime.now(UTC).isoformat()
        yield {args.time: now, args.key: shop, args.amount: f"{random.uniform(1, 99):.2f}"}


def build(kafka: Kafka, args: Namespace) -> Parts:
    if args.file:
        rows.check_file(args.file, lambda row: parse(row, args))
    totals, rejected = f"{args.topic}.totals", f"{args.topic}.rejected"
    kafka.create(args.topic, rejected)
    kafka.create(totals, policy="compact")
    events = rows.read_file(args.file) if args.file else samples(args)
    records = (Record(args.topic, rows.field(row, args.key), json.dumps(row)) for row in events)
    return {
        "input": lambda: kafka.send(f"{args.topic}.input", records),
        "totals": lambda: add_up(kafka, args),
        "report": lambda: kafka.follow(f"{args.topic}.report", [totals, rejected], report),
    }


if __name__ == "__main__":
    parser = options(__doc__, "sales")
    parser.add_argument("file", nargs="?", type=Path, help="CSV with a header, or JSON lines")
    parser.add_argument("--window", type=int, default=10, metavar="SECONDS", help="default: 10")
    for role, default in {"time": "time", "key": "shop", "amount": "amount"}.items():
        parser.add_argument(f"--{role}", default=default, metavar="FIELD", help=f"({default})")
    parser.add_argument("--time-format", metavar="FORMAT", help="such as '%%d.%%m.%%Y %%H:%%M'")
    parser.add_argument("--decimal-comma", action="store_true", help="amounts are like 1234,50")
    arguments = parser.parse_args()
    if not 1 <= arguments.window <= 10**9:
        parser.error("--window must be between 1 and 1000000000 seconds")
    launch(arguments, build, watch=f"{arguments.topic}.totals")
