"""Starts nodes of Coreline, and speaks HTTP to them."""

import contextlib
import dataclasses
import http.client
import json
import os
import re
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from rig.stage import HOST, PATIENCE_S, Server, Stage, TrialError, free_address, free_port

# Kafka's promise: a record is acknowledged before it is flushed.
REPLICATED = "log.durability.class=replicated"


def start(
    stage: Stage,
    name: str,
    *settings: str,
    http_port: int | None = None,
    has_console: bool = True,
    listeners: Sequence[str] = (),
) -> Server:
    """Returns within milliseconds of the node being ready. It keeps the data of that name."""
    port, admin, console = free_port(), free_port(), free_port()
    listen = ",".join([f"PLAINTEXT://{HOST}:{port}", *listeners]) if listeners else f"{HOST}:{port}"
    options = [f"--listen={listen}", f"--admin-listen={HOST}:{admin}"]
    options.append(f"--console-listen={HOST}:{console}" if has_console else "--console-listen=off")
    if http_port:
        options.append(f"--http-listen={HOST}:{http_port}")
    options += [f"--set={setting}" for setting in settings]
    command: list[str | Path] = [stage.coreline, "serve", "--data-dir=data", *options]
    server = stage.start(name, port, command, admin_port=admin, console_port=console)

    def is_ready() -> bool:
        with contextlib.suppress(OSError):
            return exchange(admin, "/ready")[0] == 200
        return False

    server.until("the start", is_ready, pause_s=0.005)
    return server


def try_start(stage: Stage, data: str, options: Sequence[str], patience_s: float) -> Server:
    """Starts a node that may refuse its data, with a new log. Its port is 0 unless it is ready."""
    (stage.home("node") / "log").unlink(missing_ok=True)
    own = [f"--data-dir={data}", f"--listen={HOST}:0", f"--admin-listen={HOST}:0"]
    server = stage.start("node", 0, [stage.coreline, "serve", *own, *options])
    deadline = time.monotonic() + patience_s
    while "ready shards" not in server.log():
        if server.process.poll() is not None or time.monotonic() > deadline:
            return server
        time.sleep(0.01)
    port = re.findall(r"listening on [0-9.]+:(\d+)", server.log())[0]
    return dataclasses.replace(server, port=int(port))


def start_cluster(
    stage: Stage,
    names: Sequence[str],
    settings: Sequence[str],
    data_dirs: Mapping[str, Sequence[Path]] | None = None,
) -> list[Server]:
    """One node of one shard for each name, with ids from 1 on. They take the CPUs in turn."""
    cpus = sorted(os.sched_getaffinity(0))
    peers = [free_address() for _ in names]
    servers = []
    for node, (name, peer) in enumerate(zip(names, peers, strict=True), start=1):
        port = free_port()
        ports = {"listen": port, "admin-listen": free_port(), "console-listen": free_port()}
        options = [f"--{option}={HOST}:{number}" for option, number in ports.items()]
        options += [f"--node-id={node}", f"--cluster-listen={peer}", f"--join={','.join(peers)}"]
        options += [f"--data-dir={one}" for one in (data_dirs[name] if data_dirs else ["data"])]
        options += ["--shards=1", f"--set=cpus={cpus[node % len(cpus)]}"]
        options += [f"--set={setting}" for setting in settings]
        servers.append(stage.start(name, port, [stage.coreline, "serve", *options]))
    stage.await_cluster(servers)
    return servers


def stop(server: Server) -> None:
    server.process.terminate()
    server.process.wait(PATIENCE_S)


def exchange(port: int, path: str, body: object = None) -> tuple[int, str]:
    """Status and text of the answer to a GET, or with a body to a POST."""
    with contextlib.closing(http.client.HTTPConnection(HOST, port, PATIENCE_S)) as link:
        if body is None:
            link.request("GET", path)
        else:
            link.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        answer = link.getresponse()
        return answer.status, answer.read().decode()


def field(port: int, path: str, name: str, body: object = None) -> str:
    """One field of an answer that must be a success."""
    status, text = exchange(port, path, body)
    if status != 200:
        raise TrialError(f"{path} answered {status}: {text}")
    return str(json.loads(text)[name])
