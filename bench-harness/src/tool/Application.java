// Java's producer at a fixed rate, and a group of two consumers that times each record from the moment at which it was due.
// Arguments: bootstrap servers, topic, records, records a second, a file with one value in each line, a file of settings, and KEY=VALUE...

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.atomic.LongAdder;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Application {
    private static final int MEMBERS = 2;
    private static final String DUE = "due";
    // Latencies are counted in steps of 10 microseconds. The last step has all from 10 s on.
    private static final int STEP_NS = 10_000;
    private static final AtomicLongArray LATENCIES = new AtomicLongArray(1_000_001);
    private static final AtomicIntegerArray ASSIGNED = new AtomicIntegerArray(MEMBERS);
    private static final LongAdder RECEIVED = new LongAdder();
    private static final CountDownLatch LEFT = new CountDownLatch(MEMBERS);
    private static volatile long timedFromNs = Long.MAX_VALUE;

    private Application() {}

    public static void main(String[] words) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        String topic = words[1];
        long records = Long.parseLong(words[2]);
        double gapNs = 1e9 / Double.parseDouble(words[3]);
        List<byte[]> values = Files.readAllLines(Path.of(words[4])).stream().map(line -> line.getBytes(UTF_8)).toList();
        Properties settings = new Properties();
        try (InputStream file = Files.newInputStream(Path.of(words[5]))) {
            settings.load(file);
        }
        Arrays.stream(words, 6, words.length).map(pair -> pair.split("=", 2)).forEach(pair -> settings.put(pair[0], pair[1]));
        settings.put("bootstrap.servers", words[0]);
        settings.put("group.id", topic);
        // A partition may get its first record before its consumer has asked where it ends.
        settings.put("auto.offset.reset", "earliest");
        for (int number = 0; number < MEMBERS; number++) {
            int member = number;
            new Thread(() -> consume(settings, topic, member, records)).start();
        }
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            int partitions = producer.partitionsFor(topic).size();
            long formedByNs = System.nanoTime() + 60_000_000_000L;
            while (ASSIGNED.get(0) + ASSIGNED.get(1) != partitions || Math.abs(ASSIGNED.get(0) - ASSIGNED.get(1)) > 1) {
                if (System.nanoTime() - formedByNs > 0) {
                    throw new IllegalStateException("the two consumers have not shared the partitions within a minute");
                }
                Thread.sleep(10);
            }
            long startNs = System.nanoTime();
            // Meanwhile the JVM compiles the clients.
            timedFromNs = startNs + (long) (records / 2 * gapNs);
            for (long number = 0; number < records; number++) {
                long dueNs = startNs + (long) (number * gapNs);
                while (System.nanoTime() < dueNs) {
                    LockSupport.parkNanos(dueNs - System.nanoTime());
                }
                var record = new ProducerRecord<byte[], byte[]>(topic, values.get((int) (number % values.size())));
                record.headers().add(DUE, ByteBuffer.allocate(Long.BYTES).putLong(dueNs).array());
                producer.send(record, (stored, error) -> fail(error));
            }
            producer.flush();
            double seconds = (System.nanoTime() - startNs) / 1e9;
            LEFT.await();
            System.out.println("received " + RECEIVED + " " + seconds + " " + quantileUs(0.5) + " " + quantileUs(0.99));
        }
    }

    private static void consume(Properties settings, String topic, int member, long records) {
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (RECEIVED.sum() < records) {
                var polled = consumer.poll(Duration.ofMillis(100));
                long nowNs = System.nanoTime();
                for (var record : polled) {
                    long dueNs = ByteBuffer.wrap(record.headers().lastHeader(DUE).value()).getLong();
                    if (dueNs >= timedFromNs) {
                        LATENCIES.incrementAndGet((int) Math.min((nowNs - dueNs) / STEP_NS, LATENCIES.length() - 1));
                    }
                }
                RECEIVED.add(polled.count());
                ASSIGNED.set(member, consumer.assignment().size());
            }
        }
        LEFT.countDown();
    }

    private static long quantileUs(double share) {
        long all = 0;
        for (int step = 0; step < LATENCIES.length(); step++) {
            all += LATENCIES.get(step);
        }
        int steps = 0;
        for (long below = 0; below < share * all; steps++) {
            below += LATENCIES.get(steps);
        }
        return (long) steps * STEP_NS / 1000;
    }

    private static void fail(Throwable error) {
        if (error != null) {
            System.err.println(error);
            Runtime.getRuntime().halt(1);
        }
    }
}
