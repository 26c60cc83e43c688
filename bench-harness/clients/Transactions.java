// The Java side of transactions.py: one virtual machine that stays warm. It reads a command per line and answers with a line of numbers.
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.FeatureUpdate;
import org.apache.kafka.clients.admin.UpdateFeaturesOptions;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

public final class Transactions {
    private static final byte[] VALUE = new byte[100];

    public static void main(String[] args) throws Exception {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            System.out.println(switch (words[0]) {
                case "commit" -> commit(words[1], Double.parseDouble(words[2]), Integer.parseInt(words[3]));
                case "level" -> level(words[1], Short.parseShort(words[2]));
                case "fill" -> fill(words[1], Integer.parseInt(words[2]));
                default -> count(words[1], words[2], words[3], Integer.parseInt(words[4]));
            });
        }
    }

    /** Producers side by side: how often one has failed, then the times of the first. */
    private static String commit(String bootstrap, double seconds, int producers) throws Exception {
        var threads = Executors.newFixedThreadPool(producers);
        var failures = new AtomicLong();
        var runs = threads.invokeAll(IntStream.range(0, producers).<Callable<String>>mapToObj(n -> () -> commit(bootstrap, seconds, "java-" + n, failures)).toList());
        threads.shutdown();
        for (var run : runs) {
            run.get();
        }
        return failures + " " + runs.get(0).get();
    }

    /** Transactions of one record each; the nanoseconds of each but a producer's first twenty. A producer that fails is replaced. */
    private static String commit(String bootstrap, double seconds, String id, AtomicLong failures) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "linger.ms", 0);
        List<String> times = new ArrayList<>();
        for (long spent = 0; spent < seconds * 1e9;) {
            try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
                producer.initTransactions();
                for (long number = -20; spent < seconds * 1e9; number++) {
                    long began = System.nanoTime();
                    producer.beginTransaction();
                    producer.send(new ProducerRecord<>("single", VALUE));
                    producer.commitTransaction();
                    long took = System.nanoTime() - began;
                    if (number >= 0) {
                        times.add(Long.toString(took));
                        spent += took;
                    }
                }
            } catch (KafkaException error) {
                System.err.println(id + " at " + bootstrap + ": " + error);
                if (failures.incrementAndGet() > 100) {
                    throw error;
                }
            }
        }
        return String.join(" ", times);
    }

    /** Sets transaction.version, and waits until clients are told. Below 2 they use the first protocol. */
    private static String level(String bootstrap, short level) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var update = new FeatureUpdate(level, level < 2 ? FeatureUpdate.UpgradeType.SAFE_DOWNGRADE : FeatureUpdate.UpgradeType.UPGRADE);
            admin.updateFeatures(Map.of("transaction.version", update), new UpdateFeaturesOptions()).all().get();
            while (admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("transaction.version").maxVersionLevel() != level) {
                Thread.sleep(20);
            }
        }
        return Short.toString(level);
    }

    /** The input of Streams: records of 100 bytes with 10,000 keys. */
    private static String fill(String bootstrap, int records) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "batch.size", 262_144, "linger.ms", 20);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int number = 0; number < records; number++) {
                producer.send(new ProducerRecord<>("input", Integer.toString(number % 10_000).getBytes(), VALUE));
            }
        }
        return Integer.toString(records);
    }

    /** Counts the input by key, with a changelog and every new count as output; the nanoseconds from the first record to the last. */
    private static String count(String bootstrap, String application, String guarantee, int records) throws Exception {
        var settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "application.id", application, "processing.guarantee", guarantee,
                "state.dir", Files.createTempDirectory(Path.of("."), "state").toString(), "statestore.cache.max.bytes", 0));
        AtomicLong seen = new AtomicLong(), began = new AtomicLong(), ended = new AtomicLong();
        var done = new CountDownLatch(1);
        var builder = new StreamsBuilder();
        builder.stream("input", Consumed.with(Serdes.String(), Serdes.ByteArray())).groupByKey()
                .count(Materialized.as(Stores.inMemoryKeyValueStore("counts"))).toStream()
                .peek((key, count) -> {
                    long number = seen.incrementAndGet();
                    if (number == 1) {
                        began.set(System.nanoTime());
                    } else if (number == records) {
                        ended.set(System.nanoTime());
                        done.countDown();
                    }
                })
                .to(application + "-output", Produced.with(Serdes.String(), Serdes.Long()));
        var streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        boolean isDone = done.await(120, TimeUnit.SECONDS);
        if (!streams.close(Duration.ofSeconds(30)) || !isDone || seen.get() != records) {
            System.err.println(application + " has processed " + seen + " records of " + records);
            System.exit(1);
        }
        return Long.toString(ended.get() - began.get());
    }
}
