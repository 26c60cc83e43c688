import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The five applications with Kafka's own client. broker/tests/clients/operations/programs.rs describes arguments, input and output. */
public final class Clients {
    private static final Set<String> WANTED = ConcurrentHashMap.newKeySet();
    private static final AtomicLong NUMBER = new AtomicLong();
    private static final Duration POLL = Duration.ofMillis(200);

    private final String topic;
    private final String reset;
    private final String name;
    private final Map<String, Object> settings = new HashMap<>();

    private Clients(String[] args, String name) {
        topic = args[1];
        reset = args[2];
        this.name = name;
        settings.putAll(Map.of("bootstrap.servers", args[0], "client.id", name, "metadata.max.age.ms", 1000, "enable.metrics.push", false,
                "retry.backoff.max.ms", 200, "reconnect.backoff.max.ms", 200));
        for (String argument : List.of(args).subList(3, args.length)) {
            String[] parts = argument.split("[:=]", 3);
            if (parts[0].equals("java")) {
                settings.put(parts[1], parts[2]);
            }
        }
    }

    public static void main(String[] args) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            if (words[0].equals("start")) {
                WANTED.add(words[1]);
                new Thread(new Clients(args, words[1])::run).start();
            } else {
                WANTED.remove(words[1]);
            }
        }
        System.exit(0);
    }

    private void run() {
        try {
            switch (name.substring(name.indexOf('-') + 1)) {
                case "idempotent" -> produce();
                case "transactional" -> transact();
                case "queue" -> work();
                case "classic" -> consume("classic");
                default -> consume("consumer");
            }
            say("stopped");
        } catch (RuntimeException | InterruptedException failure) {
            failure.printStackTrace();
            say("ended " + failure + ", caused by " + failure.getCause());
        }
    }

    private void say(String event) {
        System.out.println(name + " " + event);
    }

    private KafkaProducer<String, String> producer() {
        // Records for a partition that is gone hold up a transaction until they expire.
        Map.of("max.block.ms", 2000, "request.timeout.ms", 4000, "delivery.timeout.ms", 5000).forEach(settings::putIfAbsent);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private ProducerRecord<String, String> next(KafkaProducer<String, String> producer) {
        long number = NUMBER.incrementAndGet();
        int partition = new SplittableRandom(number).nextInt(producer.partitionsFor(topic).size());
        return new ProducerRecord<>(topic, partition, null, name + ":" + number);
    }

    private void produce() throws InterruptedException {
        try (var producer = producer()) {
            while (WANTED.contains(name)) {
                try {
                    var record = next(producer);
                    producer.send(record, (where, error) -> say((error == null ? "acknowledged " : "failed ") + record.value()));
                } catch (TimeoutException noTopic) {
                    System.err.println(name + ": " + noTopic);
                }
                Thread.sleep(100);
            }
        }
    }

    /** A step that has timed out may still succeed, and has to be repeated. */
    private static void patiently(Runnable step) {
        while (true) {
            try {
                step.run();
                return;
            } catch (TimeoutException timeout) {
                System.err.println(timeout);
            }
        }
    }

    private void transact() throws InterruptedException {
        settings.put("transactional.id", name);
        try (var producer = producer()) {
            patiently(producer::initTransactions);
            for (int round = 1; WANTED.contains(name); round++) {
                List<String> values = new ArrayList<>();
                boolean commits = round % 4 != 0;
                producer.beginTransaction();
                try {
                    List<Future<?>> answers = new ArrayList<>();
                    while (values.size() < 2) {
                        var record = next(producer);
                        values.add(record.value());
                        answers.add(producer.send(record));
                    }
                    Thread.sleep(150);
                    for (var answer : answers) {
                        answer.get();
                    }
                    if (commits) {
                        patiently(producer::commitTransaction);
                    }
                } catch (KafkaException | ExecutionException failure) {
                    // If that was fatal, the abort says so.
                    System.err.println(name + ": " + failure);
                    commits = false;
                }
                if (!commits) {
                    patiently(producer::abortTransaction);
                }
                for (String value : values) {
                    say((commits ? "acknowledged " : "aborted ") + value);
                }
            }
        }
    }

    private void consume(String protocol) {
        settings.putAll(Map.of("group.id", name, "group.protocol", protocol, "auto.offset.reset", reset, "enable.auto.commit", false,
                "isolation.level", "read_committed", "fetch.max.wait.ms", 200));
        if (protocol.equals("classic")) {
            settings.put("heartbeat.interval.ms", 500);
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            for (int assigned = -1; WANTED.contains(name); ) {
                Map<TopicPartition, ConsumerRecord<String, String>> last = new HashMap<>();
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                for (var record : consumer.poll(POLL)) {
                    say("got " + record.value());
                    var partition = new TopicPartition(topic, record.partition());
                    last.put(partition, record);
                    offsets.put(partition, new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), ""));
                }
                try {
                    if (!offsets.isEmpty()) {
                        consumer.commitSync(offsets, Duration.ofSeconds(1));
                    }
                    last.values().forEach(record -> say("committed " + record.value() + " " + record.partition() + " " + (record.offset() + 1)));
                } catch (RetriableException | CommitFailedException | RebalanceInProgressException failure) {
                    System.err.println(name + ": " + failure);
                }
                if (assigned != consumer.assignment().size()) {
                    assigned = consumer.assignment().size();
                    say("assigned " + assigned);
                }
            }
        }
    }

    private void work() {
        settings.putAll(Map.of("group.id", name, "fetch.max.wait.ms", 200));
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (WANTED.contains(name)) {
                consumer.poll(POLL).forEach(record -> say("got " + record.value()));
            }
        }
    }
}
