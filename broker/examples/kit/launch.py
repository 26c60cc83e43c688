"""The frame of an application: common options, a thread for each part, errors and Ctrl-C."""

import logging
import os
import signal
import socket
import sys
import threading
import time
from argparse import ArgumentParser, Namespace, RawDescriptionHelpFormatter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import KafkaException

from kit.broker import TARGET, Broker
from kit.kafka import Kafka, stop

Parts = dict[str, Callable[[], None]]
# Errors that another attempt does not mend. A consumer gets _FATAL when a second copy replaces it.
LASTING = ("AUTH", "TOO_LARGE", "_INVALID_ARG", "INVALID_RECORD", "FENCED_INSTANCE_ID", "_FATAL")
failed = threading.Event()


def options(description: str | None, topic: str) -> ArgumentParser:
    name = f"run {Path(sys.argv[0]).parent.name}"
    parser = ArgumentParser(name, None, description, formatter_class=RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("-b", "--brokers", metavar="HOST:PORT", help="default: 127.0.0.1:9092, started if need be")
    add("-X", action="append", default=[], metavar="NAME=VALUE", help="a setting of librdkafka")
    add("--topic", default=topic, help=f"input topic, and prefix of all other names ({topic})")
    add("--no-samples", action="store_true", help="make up no input if none is given")
    return parser


def launch(args: Namespace, build: Callable[[Kafka, Namespace], Parts], watch: str) -> None:
    """Runs the parts until Ctrl-C or a failure, and ends the process."""
    logging.basicConfig(level=logging.INFO, format="[%(threadName)s] %(message)s")
    threading.current_thread().name = "run"
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: stop.set())
    address = args.brokers or "127.0.0.1:9092"
    broker = None
    try:
        if not all("=" in setting for setting in args.X):
            raise ValueError("-X takes NAME=VALUE")
        with socket.socket() as probe:
            if not args.brokers and probe.connect_ex(("127.0.0.1", 9092)):
                broker = Broker(address, TARGET / "examples")
        settings = dict(setting.split("=", 1) for setting in args.X)
        parts = build(Kafka({"bootstrap.servers": address} | settings), args)
        known = broker and broker.console
        console = known or "http://127.0.0.1:9645"
        where = "" if known else " (or at the address that your broker has printed)"
        logging.info("Watch %s/records?topic=%s&from=live%s", console, watch, where)
        logging.info("Lag is at %s/groups. Ctrl-C stops.", console)
        run_all(parts | ({"broker": broker.keep_running} if broker else {}))
    except KafkaException as error:
        fail(f"{address}: {error.args[0].str()}")
    except (OSError, ValueError) as error:
        fail(error)
    finally:
        if broker:
            broker.close()
    # A client may still be waiting for a broker that is away.
    os._exit(failed.is_set())


def run_all(parts: Parts) -> None:
    threading.excepthook = lambda raised: fail("unexpected exception", raised.exc_value)
    threads = [threading.Thread(target=persist, name=name, args=[parts[name]]) for name in parts]
    for thread in threads:
        thread.start()
    while not stop.is_set():
        time.sleep(0.1)
    limit = time.monotonic() + 5
    for thread in threads:
        thread.join(limit - time.monotonic())
        if thread.is_alive():
            logging.warning("%s did not finish its last records", thread.name)


def persist(part: Callable[[], None]) -> None:
    """Runs a part to its end. After an error of a client it starts over from what is committed."""
    while not stop.is_set():
        try:
            return part()
        except KafkaException as exception:
            error = exception.args[0]
            if any(word in error.name() for word in LASTING):
                return fail(error.str())
            logging.warning("resuming from the last commit: %s", error.str())
        except (OSError, ValueError) as error:
            return fail(error)
        stop.wait(1)


def fail(why: object, trace: BaseException | None = None) -> None:
    logging.error("error: %s", why, exc_info=trace)
    failed.set()
    stop.set()


def show(line: str) -> None:
    """Prints text from records without letting it steer the terminal."""
    print("".join(c if c.isprintable() or c == "\t" else ascii(c)[1:-1] for c in line), flush=True)
