"""The copier of broker/tests/clients/interop/exactly_once.rs with confluent-kafka or aiokafka, which the first argument chooses."""

import asyncio
import faulthandler
import itertools
import os
import sys

library, bootstrap, name, hold = *sys.argv[1:4], int(sys.argv[4])


def say(line, last=False):
    print(line, flush=True)
    if last:
        os._exit(0)


def librdkafka():
    from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

    # After it has lost all brokers and bootstrapped again, librdkafka 2.16 may never send its next TxnOffsetCommit, with Kafka too.
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "metadata.recovery.strategy": "none"})
    producer.init_transactions()
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": name, "group.instance.id": name, "isolation.level": "read_committed",
                         "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50})
    consumer.subscribe([f"{name}-in"])
    for number in itertools.count(1):
        records = []
        while not records:
            polled = consumer.consume(10, 0.1)
            errors = [record.error() for record in polled if record.error()]
            records = [record for record in polled if not record.error()]
            for error in errors:
                print(error, file=sys.stderr, flush=True)
            # After this answer to its request for the committed offsets it never asks again, and reads nothing.
            if any(error.code() == KafkaError.NOT_COORDINATOR for error in errors):
                consumer.assign(consumer.assignment())
                records = []  # They are read again, from the committed offsets.
        producer.begin_transaction()
        for record in records:
            producer.produce(f"{name}-out", b"copy of " + record.value(), partition=int(record.value()) % 3)
        producer.flush()
        last = {record.partition(): TopicPartition(record.topic(), record.partition(), record.offset() + 1) for record in records}
        # If the group's coordinator dies, it can stay in this call beyond any timeout. The test starts a copier again that has ended.
        faulthandler.dump_traceback_later(40, exit=True)
        producer.send_offsets_to_transaction(list(last.values()), consumer.consumer_group_metadata())
        faulthandler.cancel_dump_traceback_later()
        if number == hold:
            say("holding")
            sys.stdin.readline()
            try:
                producer.commit_transaction()
                say("committed", last=True)
            except KafkaException as refusal:
                say(f"refused {refusal}", last=True)
        elif number % 3 == 0:
            producer.abort_transaction()
            for record in {record.partition(): record for record in reversed(records)}.values():
                consumer.seek(TopicPartition(record.topic(), record.partition(), record.offset()))
            say("aborted")
        else:
            producer.commit_transaction()
            say("committed")


async def aiokafka():
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener
    from aiokafka.errors import KafkaError

    between_transactions = asyncio.Event()
    between_transactions.set()

    class Listener(ConsumerRebalanceListener):
        """aiokafka rejoins in the background, and would then read the records of the open transaction again."""

        async def on_partitions_revoked(self, revoked: object) -> None:
            await between_transactions.wait()

        async def on_partitions_assigned(self, assigned: object) -> None:
            pass

    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=name)
    await producer.start()
    consumer = AIOKafkaConsumer(bootstrap_servers=bootstrap, group_id=name, group_instance_id=name,
                                isolation_level="read_committed", enable_auto_commit=False, auto_offset_reset="earliest", fetch_max_wait_ms=50)
    consumer.subscribe([f"{name}-in"], listener=Listener())
    await consumer.start()
    for number in itertools.count(1):
        between_transactions.set()
        batches = {}
        while not batches:
            batches = await consumer.getmany(timeout_ms=100, max_records=10)
        between_transactions.clear()
        await producer.begin_transaction()
        records = [record for batch in batches.values() for record in batch]
        sent = [await producer.send(f"{name}-out", b"copy of " + record.value, partition=int(record.value) % 3) for record in records]
        await asyncio.gather(*sent)
        await producer.send_offsets_to_transaction({partition: batch[-1].offset + 1 for partition, batch in batches.items()}, name)
        if number == hold:
            say("holding")
            sys.stdin.readline()
            try:
                await producer.commit_transaction()
                say("committed", last=True)
            except KafkaError as refusal:
                say(f"refused {refusal!r}", last=True)
        elif number % 3 == 0:
            await producer.abort_transaction()
            for partition, batch in batches.items():
                consumer.seek(partition, batch[0].offset)
            say("aborted")
        else:
            await producer.commit_transaction()
            say("committed")


librdkafka() if library == "librdkafka" else asyncio.run(aiokafka())
