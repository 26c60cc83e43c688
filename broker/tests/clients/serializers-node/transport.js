// Stands in for @confluentinc/kafka-javascript in the end-to-end tests of @confluentinc/schemaregistry, which only move records with it.
// Its native part is not in the npm registry. It imitates KafkaJS, with the options of that library under the name `kafkaJS`.
'use strict';

const { randomUUID } = require('node:crypto');
const kafkajs = require('kafkajs');

class Kafka {
  /** @param {{ kafkaJS: kafkajs.KafkaConfig }} options */
  constructor(options) {
    this.kafka = new kafkajs.Kafka({ ...options.kafkaJS, logLevel: kafkajs.logLevel.NOTHING });
  }

  /** @param {{ kafkaJS: kafkajs.ProducerConfig }} options */
  producer(options) {
    return this.kafka.producer({ ...options.kafkaJS, createPartitioner: kafkajs.Partitioners.DefaultPartitioner });
  }

  /** @param {{ kafkaJS: kafkajs.ConsumerConfig & { fromBeginning: boolean } }} options */
  consumer(options) {
    const { fromBeginning, ...rest } = options.kafkaJS;
    // KafkaJS cannot assign the partitions of a group whose members read different topics, so each consumer gets its own group.
    const consumer = this.kafka.consumer({ ...rest, groupId: randomUUID(), maxWaitTimeInMs: 100 });
    return { ...consumer, subscribe: (/** @type {kafkajs.ConsumerSubscribeTopics} */ to) => consumer.subscribe({ ...to, fromBeginning }) };
  }
}

module.exports = { KafkaJS: { ...kafkajs, Kafka } };
