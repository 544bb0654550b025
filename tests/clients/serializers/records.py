"""Writes or reads the topics avro, json and protobuf with Confluent's serializers.

Usage: records.py write|read BOOTSTRAP REGISTRY_URL FIELD...

Each FIELD stands for a new schema in every format, and for two records of it. The first record names the schema by
its id, and the second by its GUID. The reader expects exactly those records, and takes the schemas from the registry.
"""

import json
import sys
from collections.abc import Callable
from itertools import product
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    header_schema_id_serializer,
    prefix_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

TOPICS = ["avro", "json", "protobuf"]
FRAMINGS = [prefix_schema_id_serializer, header_schema_id_serializer]
# The Avro reader rejects a payload of fewer than six bytes.
TEXT = "a mirrored value"
TIMEOUT_SECONDS = 60

Codec = Callable[[Any, SerializationContext], Any]


def message_class(field: str) -> type[Message]:
    """Returns a message type that imports another file, which the serializer registers as a reference."""
    note = FileDescriptorProto(name="shop/note.proto", syntax="proto3")
    note.message_type.add(name="Note").field.add(name="text", number=1, type="TYPE_STRING")
    order = FileDescriptorProto(name="order.proto", syntax="proto3", dependency=[note.name])
    order.message_type.add(name="Order").field.add(name=field, number=1, type="TYPE_MESSAGE", type_name=".Note")
    pool = DescriptorPool()
    pool.Add(note)
    pool.Add(order)
    return GetMessageClass(pool.FindMessageTypeByName("Order"))


def codecs(topic: str, field: str, registry: SchemaRegistryClient, conf: dict[str, Any]) -> tuple[Any, Codec, Codec]:
    """Returns a record's value, its serializer and its deserializer."""
    if topic == "avro":
        schema = json.dumps({"type": "record", "name": "Order", "fields": [{"name": field, "type": "string"}]})
        return {field: TEXT}, AvroSerializer(registry, schema, conf=conf), AvroDeserializer(registry)
    if topic == "json":
        schema = json.dumps({"title": "Order", "type": "object", "required": [field]})
        reader = JSONDeserializer(None, schema_registry_client=registry)
        return {field: TEXT}, JSONSerializer(schema, registry, conf=conf), reader
    order = message_class(field)
    reader = ProtobufDeserializer(order, schema_registry_client=registry)
    return order(**{field: {"text": TEXT}}), ProtobufSerializer(order, registry, conf), reader


def write(bootstrap: str, registry: SchemaRegistryClient, fields: list[str]) -> None:
    errors: list[object] = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for topic, field, framing in product(TOPICS, fields, FRAMINGS):
        value, serialize, _ = codecs(topic, field, registry, {"schema.id.serializer": framing})
        context = SerializationContext(topic, MessageField.VALUE, [])
        data = serialize(value, context)
        producer.produce(topic, data, headers=context.headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(TIMEOUT_SECONDS) == 0 and not any(errors), errors


def read(bootstrap: str, registry: SchemaRegistryClient, fields: list[str]) -> None:
    settings = {"group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": bootstrap, "fetch.wait.max.ms": 10, **settings})
    for topic in TOPICS:
        consumer.assign([TopicPartition(topic, 0, 0)])
        for field, _ in product(fields, FRAMINGS):
            record = consumer.poll(TIMEOUT_SECONDS)
            assert record is not None and not record.error(), f"{topic} lacks a record of {field}"
            expected, _, deserialize = codecs(topic, field, registry, {})
            found = deserialize(record.value(), SerializationContext(topic, MessageField.VALUE, record.headers()))
            assert found == expected, f"{topic} has {found} instead of {expected}"
        end = consumer.poll(TIMEOUT_SECONDS)
        assert end is not None and end.error(), f"{topic} has more records than expected"
    consumer.close()


if __name__ == "__main__":
    action, servers, url, *names = sys.argv[1:]
    {"write": write, "read": read}[action](servers, SchemaRegistryClient({"url": url}), names)
