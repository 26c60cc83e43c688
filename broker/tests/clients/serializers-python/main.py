"""The serializers of confluent-kafka. ../serializers/mod.rs describes the command line."""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

Coder = Callable[[Any, SerializationContext], Any]
FORMATS = ["avro", "protobuf", "json"]
PLACES = ["prefix", "header"]


def order_class(schemas: Path) -> Any:
    """What protoc would generate."""
    text = (schemas / "descriptors.json").read_text()
    pool = descriptor_pool.DescriptorPool()
    for file in json_format.Parse(text, descriptor_pb2.FileDescriptorSet()).file:
        pool.AddSerializedFile(file.SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def order_schema(registry: SchemaRegistryClient, schemas: Path, kind: str) -> Schema:
    """Registers the schema of customers, and returns one that references it."""
    ending, name = ("avsc", "shop.Customer") if kind == "AVRO" else ("json", "customer.json")
    subject = f"customer.{ending}"
    customer = Schema((schemas / subject).read_text(), kind)
    registry.register_schema(subject, customer)
    reference = SchemaReference(name, subject, registry.lookup_schema(subject, customer).version)
    return Schema((schemas / f"order.{ending}").read_text(), kind, [reference])


def write(bootstrap: str, registry: SchemaRegistryClient, schemas: Path) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    order = {"writer": "python", "amount": 7, "customer": {"name": "Zoë"}}
    message = order_class(schemas)
    failures: list[object] = []
    for place in PLACES:
        conf = {"schema.id.serializer": header_schema_id_serializer} if place == "header" else {}
        serializers: dict[str, Coder] = {
            "avro": AvroSerializer(registry, order_schema(registry, schemas, "AVRO"), conf=conf),
            "protobuf": ProtobufSerializer(message, registry, conf=conf),
            "json": JSONSerializer(order_schema(registry, schemas, "JSON"), registry, conf=conf),
        }
        for name, serialize in serializers.items():
            topic = f"{name}-{place}"
            context = SerializationContext(topic, MessageField.VALUE, [])
            value = serialize(message(**order) if name == "protobuf" else order, context)
            producer.produce(
                topic,
                value,
                headers=context.headers,
                on_delivery=lambda error, _: failures.extend([error] if error else []),
            )
    if producer.flush(60) or failures:
        sys.exit(f"not all records are stored: {failures}")


def read(bootstrap: str, registry: SchemaRegistryClient, schemas: Path, count: int) -> None:
    deserializers: dict[str, Coder] = {
        "avro": AvroDeserializer(registry),
        "protobuf": ProtobufDeserializer(order_class(schemas), schema_registry_client=registry),
        "json": JSONDeserializer(None, schema_registry_client=registry),
    }
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "python"})
    topics = [f"{name}-{place}" for name in FORMATS for place in PLACES]
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in topics])
    for _ in range(count):
        record = consumer.poll(60)
        if record is None or record.error():
            sys.exit(f"a record is missing: {record and record.error()}")
        topic = str(record.topic())
        name = topic.split("-")[0]
        context = SerializationContext(topic, MessageField.VALUE, record.headers())
        order = deserializers[name](record.value(), context)
        value = json_format.MessageToDict(order) if name == "protobuf" else order
        print(json.dumps({"topic": topic, "value": value}))
    consumer.close()


def main() -> None:
    command, bootstrap, url, schemas, *count = sys.argv[1:]
    registry = SchemaRegistryClient({"url": url})
    if command == "write":
        write(bootstrap, registry, Path(schemas))
    else:
        read(bootstrap, registry, Path(schemas), int(count[0]))


if __name__ == "__main__":
    main()
