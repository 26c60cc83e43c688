"""librdkafka (confluent-kafka) or kafka-python with TLS and SASL. The last argument and the output are described in broker/tests/node/security/clients.rs."""

import gc
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

VALUE = b"0123456789" * 5000


def keep_sending(case, send):
    offset = send()
    until = time.monotonic() + case.seconds
    while time.monotonic() < until:
        time.sleep(0.05)
        offset = send()
    return offset


def librdkafka(case):
    from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

    results = []

    def on_error(error):
        if error.code() in (KafkaError._SSL, KafkaError._AUTHENTICATION):
            results.append((error, None))

    settings = {"bootstrap.servers": case.brokers, "security.protocol": case.protocol, "ssl.ca.location": case.ca, "ssl.key.location": case.key,
                "ssl.certificate.location": case.certificate, "sasl.mechanism": case.mechanism, "sasl.username": case.user, "sasl.password": case.password}
    settings = {name: value for name, value in settings.items() if value} | {"error_cb": on_error, "log_level": 0}
    if case.mechanism == "OAUTHBEARER":
        settings["oauth_cb"] = lambda _: (case.password, time.time() + 3600)
    producer = Producer(settings | {"message.timeout.ms": case.patience * 1000})

    def send():
        producer.produce(case.topic, VALUE, partition=0, on_delivery=lambda error, record: results.append((error, record)))
        while not results:
            producer.poll(0.1)
        error, record = results.pop(0)
        if error:
            raise Exception(error)
        return record.offset()

    offset = keep_sending(case, send)
    consumer = Consumer(settings | {"group.id": case.topic, "enable.auto.commit": False, "fetch.wait.max.ms": 100})
    consumer.assign([TopicPartition(case.topic, 0, offset)])
    record = consumer.poll(case.patience)
    if record is None or record.error():
        raise Exception(record.error() if record is not None else "nothing was read")
    return record.value()


def kafka_python(case):
    from kafka import KafkaConsumer, KafkaProducer, TopicPartition
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class GivenToken(AbstractTokenProvider):
        def token(self):
            return case.password

    settings = {"bootstrap_servers": case.brokers.split(","), "security_protocol": case.protocol, "ssl_cafile": case.ca, "ssl_keyfile": case.key,
                "ssl_certfile": case.certificate, "sasl_mechanism": case.mechanism, "sasl_plain_username": case.user, "sasl_plain_password": case.password,
                "sasl_oauth_token_provider": GivenToken(), "bootstrap_timeout_ms": case.patience * 1000}
    settings = {name: value for name, value in settings.items() if value}
    producer = KafkaProducer(max_block_ms=case.patience * 1000, **settings)
    offset = keep_sending(case, lambda: producer.send(case.topic, VALUE, partition=0).get(case.patience).offset)
    consumer = KafkaConsumer(consumer_timeout_ms=case.patience * 1000, **settings)
    consumer.assign([TopicPartition(case.topic, 0)])
    consumer.seek(TopicPartition(case.topic, 0), offset)
    return next(consumer).value


def run(case):
    try:
        return "" if {"librdkafka": librdkafka, "kafka-python": kafka_python}[sys.argv[1]](SimpleNamespace(**case)) == VALUE else "read another value"
    except Exception as error:
        return f"{type(error).__name__}: {error}"


# Once, before the threads: imports that run side by side can see half a module.
__import__("confluent_kafka" if sys.argv[1] == "librdkafka" else "kafka")
# kafka-python 3.0 makes the class of a response at its first use. If two threads do that at once, it keeps a weak reference to the class that
# is thrown away, and its connections hang after the next collection.
gc.disable()
cases = json.loads(sys.argv[2])
print(json.dumps(list(ThreadPoolExecutor(len(cases)).map(run, cases))), flush=True)
os._exit(0)
