"""A share consumer with librdkafka. See broker/tests/clients/queues.rs."""

import sys

from confluent_kafka import AcknowledgeType, ShareConsumer


def verdict(job: str, delivery: int | None) -> AcknowledgeType:
    if job.startswith("reject"):
        return AcknowledgeType.REJECT
    if job.startswith("poison") or (job.startswith("retry") and delivery == 1):
        return AcknowledgeType.RELEASE
    return AcknowledgeType.ACCEPT


def main(bootstrap: str, name: str) -> None:
    consumer = ShareConsumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": name,
            "share.acknowledgement.mode": "explicit",
            "fetch.wait.max.ms": 200,
            "check.crcs": True,
        }
    )
    consumer.subscribe([name])
    while True:
        finished: list[str] = []
        for record in consumer.poll(1):
            job = (record.value() or b"").decode()
            print("got", job, record.delivery_count(), flush=True)
            kind = verdict(job, record.delivery_count())
            consumer.acknowledge(record, kind)
            if kind != AcknowledgeType.RELEASE:
                finished.append(job)
        outcomes = consumer.commit_sync(2)
        if outcomes and not any(outcomes.values()):
            for job in finished:
                print("done", job, flush=True)


main(sys.argv[1], sys.argv[2])
