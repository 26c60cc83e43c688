// KafkaJS with TLS and SASL. The first argument is the program beside which it is installed; the second one and the output are described in
// broker/tests/node/security/clients.rs.
const { readFileSync } = require('node:fs');
const { Kafka, Partitioners, logLevel } = require('node:module').createRequire(process.argv[2])('kafkajs');
const { setTimeout: sleep } = require('node:timers/promises');

const value = '0123456789'.repeat(5000);

async function run(trial) {
  const file = (path) => (path ? readFileSync(path) : undefined);
  const { topic, user: username, password } = trial;
  const kafka = new Kafka({
    brokers: trial.brokers.split(','),
    ssl: trial.protocol.endsWith('SSL') && { ca: file(trial.ca), key: file(trial.key), cert: file(trial.certificate) },
    sasl: trial.mechanism ? { mechanism: trial.mechanism.toLowerCase(), username, password, oauthBearerProvider: async () => ({ value: password }) } : undefined,
    connectionTimeout: trial.patience * 1000,
    reauthenticationThreshold: 1000,
    retry: { initialRetryTime: 50, retries: trial.patience > 10 ? 8 : 1 },
    logLevel: logLevel.NOTHING,
  });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  let offset, until;
  do {
    [{ baseOffset: offset }] = await producer.send({ topic, messages: [{ value, partition: 0 }] });
    until ??= Date.now() + trial.seconds * 1000;
    await sleep(50);
  } while (Date.now() < until);
  // It reads only as a member of a group.
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 100 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  return new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    const eachMessage = async ({ message }) => message.offset === offset && resolve(String(message.value) === value ? '' : 'read another value');
    consumer.run({ autoCommit: false, eachMessage }).catch(reject);
  });
}

const limited = (trial) => Promise.race([run(trial).catch(String), sleep((trial.seconds + trial.patience) * 1000, 'timed out')]);
Promise.all(JSON.parse(process.argv[3]).map(limited)).then((results) => process.stdout.write(JSON.stringify(results), () => process.exit(0)));
