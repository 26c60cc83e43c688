// The copier of broker/tests/clients/interop/exactly_once.rs with KafkaJS. The first argument is the program beside which that is installed.
const { once } = require('node:events');
const { writeSync } = require('node:fs');
const [beside, bootstrap, name, hold] = process.argv.slice(2);
const { Kafka, Partitioners, logLevel } = require('node:module').createRequire(beside)('kafkajs');

const say = (line) => writeSync(1, `${line}\n`);
const fail = (error) => {
  writeSync(2, `${error.stack}\n`);
  process.exit(1);
};

async function main() {
  const retry = { initialRetryTime: 100, maxRetryTime: 500, retries: 120 };
  const kafka = new Kafka({ brokers: bootstrap.split(','), retry, logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  // It has no static members, so the next instance waits for the end of this session.
  const consumer = kafka.consumer({ groupId: name, sessionTimeout: 3000, rebalanceTimeout: 3000, heartbeatInterval: 300, maxWaitTimeInMs: 50 });
  await consumer.connect();
  await consumer.subscribe({ topic: `${name}-in`, fromBeginning: true });
  let number = 0;

  // Returns whether the records are committed.
  async function copy(topic, partition, records) {
    const transaction = await producer.transaction();
    const messages = records.map(({ value }) => ({ value: `copy of ${value}`, partition: Number(value) % 3 }));
    // One partition in each send: KafkaJS drops or repeats parts of a wider one when a leader changes.
    for (const to of new Set(messages.map((message) => message.partition))) {
      await transaction.send({ topic: `${name}-out`, messages: messages.filter((message) => message.partition === to) });
    }
    const offset = String(Number(records.at(-1).offset) + 1);
    await transaction.sendOffsets({ consumerGroupId: name, topics: [{ topic, partitions: [{ partition, offset }] }] });
    if (++number === Number(hold)) {
      say('holding');
      await once(process.stdin, 'data');
      say(await transaction.commit().then(() => 'committed', (refusal) => `refused ${refusal}`));
      process.exit(0);
    }
    await (number % 3 === 0 ? transaction.abort() : transaction.commit());
    say(number % 3 === 0 ? 'aborted' : 'committed');
    return number % 3 !== 0;
  }

  const eachBatch = async ({ batch, heartbeat, resolveOffset }) => {
    for (let at = 0; at < batch.messages.length; ) {
      const records = batch.messages.slice(at, at + 10);
      if (await copy(batch.topic, batch.partition, records).catch(fail)) {
        resolveOffset(records.at(-1).offset);
        at += records.length;
      }
      await heartbeat();
    }
  };
  // It fences the instance before only with its first transaction, and must do so before it reads the group's offsets.
  const first = await producer.transaction();
  await first.send({ topic: `${name}-out`, messages: [{ value: 'never committed', partition: 0 }] });
  await first.abort();
  await consumer.run({ autoCommit: false, eachBatchAutoResolve: false, eachBatch });
}

main().catch(fail);
