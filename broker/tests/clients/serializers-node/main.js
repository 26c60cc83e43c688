// The serializers of confluent-kafka for JavaScript. ../serializers/mod.rs describes the command line.
'use strict';

const { readFileSync } = require('node:fs');
const { createFileRegistry, createMutableRegistry, fromJson, fromJsonString } = require('@bufbuild/protobuf');
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
const serde = require('@confluentinc/schemaregistry');
const { Kafka, logLevel, Partitioners } = require('kafkajs');

const [command, bootstrap, url, schemas, count] = process.argv.slice(2);
const registry = new serde.SchemaRegistryClient({ baseURLs: [url] });
const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });
const PLACES = ['prefix', 'header'];
const { VALUE } = serde.SerdeType;

/** @param {string} name */
const text = (name) => readFileSync(`${schemas}/${name}`, 'utf8');

/**
 * Registers the schemas of customers and orders. This library derives no schema with references from an object.
 * @param {string} topic
 * @param {'AVRO' | 'JSON'} schemaType
 */
async function register(topic, schemaType) {
  const [ending, name] = schemaType === 'AVRO' ? ['avsc', 'shop.Customer'] : ['json', 'customer.json'];
  const subject = `customer.${ending}`;
  const customer = { schemaType, schema: text(subject) };
  await registry.register(subject, customer);
  const references = [{ name, subject, version: await registry.getVersion(subject, customer) }];
  await registry.register(`${topic}-value`, { schemaType, schema: text(`order.${ending}`), references });
}

async function write() {
  const files = createFileRegistry(fromJsonString(FileDescriptorSetSchema, text('descriptors.json')));
  const described = files.getMessage('shop.Order');
  if (!described) throw new Error('descriptors.json has no shop.Order');
  const order = { writer: 'javascript', amount: 7, customer: { name: 'Zoë' } };
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  for (const place of PLACES) {
    const conf = place === 'header' ? { schemaIdSerializer: serde.HeaderSchemaIdSerializer } : {};
    await register(`avro-${place}`, 'AVRO');
    await register(`json-${place}`, 'JSON');
    const serializers = {
      avro: new serde.AvroSerializer(registry, VALUE, { ...conf, useLatestVersion: true }),
      protobuf: new serde.ProtobufSerializer(registry, VALUE, { ...conf, autoRegisterSchemas: true, registry: createMutableRegistry(files) }),
      json: new serde.JsonSerializer(registry, VALUE, { ...conf, useLatestVersion: true }),
    };
    for (const [name, serializer] of Object.entries(serializers)) {
      const topic = `${name}-${place}`;
      /** @type {import('kafkajs').IHeaders} */
      const headers = {};
      const value = await serializer.serialize(topic, name === 'protobuf' ? fromJson(described, order) : order, headers);
      await producer.send({ topic, messages: [{ value, headers }] });
    }
  }
  await producer.disconnect();
}

async function read() {
  /** @type {Record<string, serde.Deserializer>} */
  const deserializers = {
    avro: new serde.AvroDeserializer(registry, VALUE, {}),
    protobuf: new serde.ProtobufDeserializer(registry, VALUE, {}),
    json: new serde.JsonDeserializer(registry, VALUE, {}),
  };
  const topics = Object.keys(deserializers).flatMap((name) => PLACES.map((place) => `${name}-${place}`));
  const consumer = kafka.consumer({ groupId: 'javascript', maxWaitTimeInMs: 100 });
  await consumer.connect();
  await consumer.subscribe({ topics, fromBeginning: true });
  /** @type {import('kafkajs').EachMessagePayload[]} */
  const records = [];
  await new Promise((resolve, reject) => {
    const eachMessage = async (/** @type {import('kafkajs').EachMessagePayload} */ record) => {
      if (records.push(record) === Number(count)) resolve(undefined);
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  for (const { topic, message } of records) {
    const value = await deserializers[topic.split('-')[0]].deserialize(topic, message.value ?? Buffer.alloc(0), message.headers);
    console.log(JSON.stringify({ topic, value }, (key, member) => (key === '$typeName' ? undefined : member)));
  }
}

(command === 'write' ? write() : read()).catch((error) => {
  console.error(error);
  process.exit(1);
});
