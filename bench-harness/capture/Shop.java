// Java's side of `agreement.py`: writes orders in transactions and prices with hot keys, and reads the orders. Its argument is the broker.

import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.locks.LockSupport;
import java.util.function.LongConsumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Shop {
    private static final int TILLS = 2;
    private static final int PRODUCTS = 1000;
    private static final CountDownLatch READY = new CountDownLatch(TILLS + 1);
    private static volatile boolean isStopped;

    private Shop() {}

    public static void main(String[] args) throws InterruptedException {
        // A client that has failed would look like a lighter load.
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        List<Thread> threads = List.of(
            new Thread(() -> writeOrders(args[0], "till-1")),
            new Thread(() -> writeOrders(args[0], "till-2")),
            new Thread(() -> writePrices(args[0])),
            new Thread(() -> readOrders(args[0])));
        // The consumer leaves its group, and no transaction stays open.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isStopped = true;
            while (threads.stream().anyMatch(Thread::isAlive)) {
                LockSupport.parkNanos(10_000_000);
            }
        }));
        threads.forEach(Thread::start);
        READY.await();
        System.out.println("ready");
    }

    // Ten transactions a second, each of ten orders. One in twenty is aborted.
    private static void writeOrders(String broker, String id) {
        try (var producer = producer(broker, Map.of("transactional.id", id))) {
            producer.initTransactions();
            producer.partitionsFor("orders");
            repeat(10, turn -> {
                var random = ThreadLocalRandom.current();
                producer.beginTransaction();
                for (int order = 0; order < 10; order++) {
                    String value = "{\"order\":" + random.nextLong() + ",\"cents\":" + random.nextInt(100_000) + ",\"state\":\"paid\"}";
                    producer.send(new ProducerRecord<>("orders", "customer-" + random.nextInt(50_000), value));
                }
                if (turn % 20 == 19) {
                    producer.flush();
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            });
        }
    }

    // The product of rank r changes with the weight 1 / r^1.2.
    private static void writePrices(String broker) {
        double[] bounds = new double[PRODUCTS];
        Arrays.setAll(bounds, rank -> Math.pow(rank + 1, -1.2));
        Arrays.parallelPrefix(bounds, Double::sum);
        try (var producer = producer(broker, Map.of())) {
            producer.partitionsFor("prices");
            repeat(300, turn -> {
                var random = ThreadLocalRandom.current();
                int product = Math.abs(Arrays.binarySearch(bounds, random.nextDouble(bounds[PRODUCTS - 1])) + 1);
                String value = random.nextInt(100_000) + " " + "x".repeat(100 + random.nextInt(200));
                producer.send(new ProducerRecord<>("prices", "product-" + product, value));
            });
        }
    }

    private static void readOrders(String broker) {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker, "group.id", "billing", "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (!isStopped) {
                consumer.poll(Duration.ofMillis(200));
            }
        }
    }

    private static KafkaProducer<String, String> producer(String broker, Map<String, Object> own) {
        Map<String, Object> settings = new HashMap<>(own);
        settings.put("bootstrap.servers", broker);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    private static void repeat(int perSecond, LongConsumer work) {
        READY.countDown();
        long began = System.nanoTime();
        for (long turn = 0; !isStopped; turn++) {
            LockSupport.parkNanos(began + turn * 1_000_000_000 / perSecond - System.nanoTime());
            work.accept(turn);
        }
    }
}
