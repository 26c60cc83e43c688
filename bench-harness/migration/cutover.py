"""Moves two brokers of Kafka to three nodes of Coreline, with TLS and SASL on each side.

The topics move in two waves. The first has the difficult logs, and the command and leaders of both
clusters are killed at each of its steps. In the second, four clients run through the cutover.
"""

import itertools
import json
import random
import sys
import threading
import time
from collections.abc import Iterable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition
from rig.kafka import CLUSTER_ID
from rig.stage import free_address

from stage import SMALL_JAVA, TOOLS, Relay, Stage, staged, until

PAUSE_MAX = 15
CLIENTS = {
    "java": [*SMALL_JAVA, "-Dorg.slf4j.simpleLogger.showDateTime=true", "Client"],
    "librdkafka": [sys.executable, str(Path(__file__).with_name("client.py"))],
    "franz-go": [str(TOOLS / "go-client")],
    "sarama": [str(TOOLS / "go-client")],
}
KAFKA = """
listener.security.protocol.map=CONTROLLER:PLAINTEXT,INNER:PLAINTEXT,APPS:PLAINTEXT,MOVER:SASL_SSL
inter.broker.listener.name=INNER
ssl.keystore.type=PEM
ssl.keystore.location=../server.pem
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.mover.scram-sha-256.sasl.jaas.config=\
org.apache.kafka.common.security.scram.ScramLoginModule required;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
default.replication.factor=2
offsets.topic.replication.factor=2
# Otherwise a killed Kafka brings trimmed records back, and --verify refuses the cutover.
log.flush.start.offset.checkpoint.interval.ms=500
log.initial.task.delay.ms=500
offsets.topic.num.partitions=2
transaction.state.log.replication.factor=2
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=2
share.coordinator.state.topic.replication.factor=2
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
broker.session.timeout.ms=4000
broker.heartbeat.interval.ms=500
leader.imbalance.check.interval.seconds=2
log.retention.hours=-1
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=4000000
"""
# Partition, offset and value.
Record = tuple[int, ...]


class Trial:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self.relays: list[Relay] = []
        self.runs = 0
        for line in (
            "-keyout ca.key -out ca.pem -subj /CN=trial",
            "-keyout server.pem -out server.pem -CA ca.pem -CAkey ca.key -subj /CN=broker"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
        ):
            stage.run(f"openssl req -x509 -newkey rsa:2048 -nodes {line}".split())
        self.source, self.apps, mover = self.start_kafka()
        self.target, importer = self.start_coreline()
        stage.await_brokers(f"-b {self.source}", 2)
        stage.await_brokers(f"-b {self.target}", 3)
        for user, brokers in (("mover", self.source), ("importer", self.target)):
            stage.command(f"user create {user} --admin -b {brokers}", f"secret of {user}")
            (stage.folder / user).write_text(
                f"security.protocol=SASL_SSL\nssl.truststore.location={stage.folder}/ca.pem\n"
                f"sasl.username={user}\nsasl.password=secret of {user}\n"
            )
        self.migrate = f"migrate --from {mover} --from-config {stage.folder}/mover"
        self.migrate += f" -b {importer} -F {stage.folder}/importer --without-users"

    def start_kafka(self) -> tuple[str, str, str]:
        """The addresses of broker 1 for the trial, the applications and the migration."""
        controller = free_address()
        for node in (2, 1):
            inner, apps, path, mover = (free_address() for _ in range(4))
            self.relays.append(Relay(path, apps))
            shared = f"INNER://{inner},MOVER://{mover}"
            role, listener = (
                (",controller", f",CONTROLLER://{controller}") if node == 1 else ("", "")
            )
            own = (
                f"process.roles=broker{role}\ncontroller.quorum.voters=1@{controller}\n"
                f"listeners={shared},APPS://{apps}{listener}\n"
                f"advertised.listeners={shared},APPS://{path}"
            )
            self.stage.kafka(node, own + KAFKA)
        return inner, apps, mover

    def start_coreline(self) -> tuple[str, str]:
        inner, plain, secure = ([free_address() for _ in range(3)] for _ in range(3))
        for node in range(3):
            self.stage.serve(
                f"coreline{node}",
                f"--cluster-id={CLUSTER_ID} --cluster-listen {inner[node]} --join {','.join(inner)}"
                f" --set listeners=PLAINTEXT://{plain[node]},SASL_SSL://{secure[node]}"
                " --set ssl.keystore.location=../server.pem --set authorization.mode=on"
                " --set insecure.listeners=CLUSTER --set group.initial.rebalance.delay.ms=0"
                " --set super.users=User:ANONYMOUS --set journal.file.bytes=4194304",
            )
        return ",".join(plain), ",".join(secure)

    def on_source(self, line: str, text: str = "") -> str:
        return self.stage.command(f"{line} -b {self.source}", text)

    def start(self, options: str, *more: str) -> str:
        self.runs += 1
        name = f"migrate{self.runs}"
        self.stage.spawn(name, [self.stage.coreline, *f"{self.migrate} {options}".split(), *more])
        return name

    def hear(self, name: str, part: str) -> None:
        process = self.stage.servers[name].process
        until(
            f"'{part}' in {name}.log",
            lambda: process.poll() is not None or part in self.stage.log(name),
        )
        assert part in self.stage.log(name), self.stage.log(name)

    def finish(self, name: str) -> None:
        code = self.stage.servers[name].process.wait(120)
        print(self.stage.log(name), flush=True)
        assert code == 0

    def furnish(self) -> Producer:
        """Returns a producer with an open transaction."""
        self.on_source("topic create old-codecs old-emptied old-transactions -p 2")
        self.on_source(
            "topic create old-compacted -p 2 -c cleanup.policy=compact -c segment.ms=100"
            " -c min.cleanable.dirty.ratio=0"
        )
        for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
            lines = "".join(f"{n}:{random.randbytes(200).hex()}\n" for n in range(2000))
            self.on_source(f"produce old-codecs -K : -z {codec} --batch-bytes 20000", lines)
        # Only in a compacted topic does the copy pass a gap at the log's end.
        self.on_source("topic create old-gaps --replicas 1 -c cleanup.policy=compact")
        self.on_source("cluster move old-gaps --to 2 --wait")
        self.on_source("produce old-emptied -p 0", "a\nb\n")
        self.on_source("topic trim old-emptied -p 0 -o 2")
        self.on_source("topic trim old-codecs -o 333")
        self.on_source("group reset queue --share --topic old-codecs --to 700 --execute")
        self.on_source("acl add alice --consume old-codecs --group readers")
        self.on_source("quota set --client-id slow producer_byte_rate=123456")
        self.on_source("config set group readers consumer.session.timeout.ms=50000")
        reader = Consumer({"bootstrap.servers": self.source, "group.id": "readers"})
        reader.commit(offsets=[TopicPartition("old-codecs", 0, 500, "note", 0)], asynchronous=False)
        reader.close()
        long = {"transactional.id": "payments", "transaction.timeout.ms": 600000}
        producer = Producer({"bootstrap.servers": self.source, "log_level": 0, **long})
        producer.init_transactions()
        producer.begin_transaction()
        self.transact(producer)
        return producer

    @staticmethod
    def transact(producer: Producer) -> None:
        """Commits and aborts values and tombstones, and leaves a transaction open."""
        for turn in range(6):
            (producer.abort_transaction if turn % 3 == 2 else producer.commit_transaction)()
            producer.begin_transaction()
            for topic, _ in itertools.product(("old-transactions", "old-compacted"), range(20)):
                value = random.choice([None, b"%d" % random.getrandbits(30)])
                producer.produce(topic, value, str(random.randrange(100)))
            producer.flush()
            time.sleep(0.15)

    def kill_leaders(self) -> None:
        self.on_source(f"produce old-gaps -k {self.runs} -v before-a-gap")
        # After the restart this empty segment is a gap at the log's end, of more than 2^31 offsets.
        (self.stage.folder / f"kafka2/data/old-gaps-0/{self.runs << 32:020}.log").touch()
        self.stage.crash("kafka2")
        self.stage.crash(f"coreline{self.runs % 3}")

    def first_wave(self) -> None:
        producer = self.furnish()
        print(self.stage.command(f"{self.migrate} --dry-run"), flush=True)
        options = "--topic old-* --replicas 3 --cutover --verify --fence acl --rate 200K --watch 3s"
        self.hear(name := self.start(options), "coreline: copied")
        self.stage.kill(name)
        self.hear(name := self.start(options), "coreline: copied")
        self.kill_leaders()
        self.transact(producer)
        self.hear(name, "denies writes")
        self.stage.kill(name)
        self.transact(producer)
        self.hear(name := self.start(options), "transaction 'payments' is open")
        self.kill_leaders()
        producer.commit_transaction()
        self.hear(name, "the target now serves")
        self.stage.kill(name)
        print(self.stage.log(name))
        self.finish(self.start(options))
        self.finish(self.start("--verify"))
        there, here = self.view(self.source), self.view(self.target)
        assert there == here, [name for name in there if there[name] != here[name]]
        assert str(3 << 32) in self.on_source("offsets get old-gaps")
        print(f"equal for a client: {', '.join(there)}", flush=True)

    def view(self, brokers: str) -> dict[str, object]:
        def lines(line: str) -> list[str]:
            return self.stage.command(f"{line} -b {brokers}").splitlines()

        def setting(line: str) -> list[str]:
            return lines(f"config get {line}")[-1].split()[:2]

        read = "-e -f json"
        table = {
            r["key"]: r["value"] for r in map(json.loads, lines(f"consume old-compacted {read}"))
        }
        reader = Consumer({"bootstrap.servers": brokers, "group.id": "readers"})
        at = reader.committed([TopicPartition("old-codecs", 0)], 30)[0]
        reader.close()
        return {
            "records": sorted(lines(f"consume old-codecs old-transactions {read}")),
            "last values": {key: value for key, value in table.items() if value},
            "log offsets": lines("offsets get old-codecs old-emptied old-gaps old-transactions"),
            "group offset": (at.offset, at.metadata, at.leader_epoch),
            "share group": [line.split()[:3] for line in lines("offsets get -g queue")],
            "retention": setting("topic old-codecs retention.ms"),
            "group setting": setting("group readers consumer.session.timeout.ms"),
            "quotas": lines("quota list"),
            "ACLs": [line.split() for line in lines("acl list") if "alice" in line],
        }

    def second_wave(self) -> None:
        stage, bootstrap = self.stage, free_address()
        self.relays.append(Relay(bootstrap, self.apps))
        self.on_source(f"topic create {' '.join(CLIENTS)} -p 2 --replicas 1")
        # Elections raise the leader epochs, which the clients remember.
        for move, topic in itertools.product((" --to 1", " --to 2", ":0 --to 1"), CLIENTS):
            self.on_source(f"cluster move {topic}{move} --wait")
        apps = [Application(stage, name, bootstrap) for name in CLIENTS]
        until("the clients", lambda: all(len(app.events["read"]) > 250 for app in apps))
        hook = "--{0}-command=touch ../{0}; while [ -e ../{0} ]; do sleep 0.02; done"
        name = self.start(
            "--replicas 3 --cutover --watch 5s", *map(hook.format, ("fence", "switch"))
        )
        self.hear(name, "running --fence-command")
        until("the fence", (stage.folder / "fence").exists)
        fenced = time.monotonic()
        for relay in self.relays:
            relay.cut()
        (stage.folder / "fence").unlink()
        until("the switch", (stage.folder / "switch").exists)
        Relay(bootstrap, self.target.split(",")[0])
        (stage.folder / "switch").unlink()
        self.finish(name)
        time.sleep(PAUSE_MAX)
        ended = time.monotonic()
        for app in apps:
            stage.kill(app.name)
        self.finish(self.start("--verify"))
        assert all([app.judge(stage, self.target, fenced, ended) for app in apps])


class Application:
    """A running client, and the time of each record that it has written or read."""

    def __init__(self, stage: Stage, name: str, bootstrap: str) -> None:
        self.name = name
        self.events: dict[str, list[tuple[float, Record]]] = {"acked": [], "read": []}
        self.errors: list[bytes] = []
        process = stage.start(name, 0, [*CLIENTS[name], name, bootstrap], is_piped=True).process
        threading.Thread(target=self.listen, args=[process.stdout], daemon=True).start()

    def listen(self, lines: Iterable[bytes]) -> None:
        for line in lines:
            event, *fields = line.decode().split()
            if event in self.events:
                self.events[event].append((time.monotonic(), tuple(map(int, fields))))
            else:
                self.errors.append(line)

    def judge(self, stage: Stage, target: str, fenced: float, ended: float) -> bool:
        lines = stage.command(rf"consume {self.name} -e -f %p,%o,%v\n -b {target}").split()
        stored = {tuple(map(int, line.split(","))) for line in lines}
        acked, read = ([record for _, record in self.events[event]] for event in ("acked", "read"))
        faults = {
            "failed": len(self.errors),
            "missing": len(set(acked) - stored),
            "stored twice": len(stored) - len({value for _, _, value in stored}),
            "skipped": len({r for at, r in self.events["acked"] if at < ended - 2} - set(read)),
            "resets": sum(
                offset == 0 and at > fenced for at, (_, offset, _) in self.events["read"]
            ),
        }
        pauses = []
        for events in self.events.values():
            times = ([at for at, r in events if r[0] == p and at > fenced] for p in (0, 1))
            pairs = (pair for of in times for pair in itertools.pairwise([fenced, *of, ended]))
            pauses.append(max(later - earlier for earlier, later in pairs))
        print(
            f"{self.name}: {len(acked)} acknowledged, {faults}, {len(read) - len(set(read))} read"
            f" again; writing paused {pauses[0]:.1f} s, reading {pauses[1]:.1f} s",
            *self.errors[:1],
        )
        return not any(faults.values()) and max(pauses) < PAUSE_MAX


def main(program: str, waves: str = "1,2") -> None:
    with staged(program) as stage:
        trial = Trial(stage)
        for wave in waves.split(","):
            {"1": trial.first_wave, "2": trial.second_wave}[wave]()


if __name__ == "__main__":
    main(*sys.argv[1:])
