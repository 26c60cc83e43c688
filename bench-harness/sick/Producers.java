// Java's side of `producers.py`: BROKERS TOPIC PARTITIONS BYTES NAME:[KEY=VALUE,...]...

import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Producers {
    private static final long PAUSE_MS = 100;

    private Producers() {}

    public static void main(String[] args) {
        for (int index = 4; index < args.length; index++) {
            String[] named = args[index].split(":", -1);
            Properties settings = new Properties();
            settings.put("bootstrap.servers", args[0]);
            for (String setting : named[1].isEmpty() ? new String[0] : named[1].split(",")) {
                String[] pair = setting.split("=");
                settings.put(pair[0], pair[1]);
            }
            int partitions = Integer.parseInt(args[2]);
            byte[] value = new byte[Integer.parseInt(args[3])];
            new Thread(() -> produce(named[0], settings, args[1], partitions, value)).start();
        }
    }

    private static void produce(String name, Properties settings, String topic, int partitions, byte[] value) {
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            while (true) {
                for (int partition = 0; partition < partitions; partition++) {
                    double sent = seconds();
                    producer.send(new ProducerRecord<>(topic, partition, null, value), (stored, error) -> {
                        if (error == null) {
                            // One write, so that the lines of several producers do not mix.
                            System.out.print(name + " " + stored.partition() + " " + sent + " " + seconds() + "\n");
                        }
                    });
                }
                Thread.sleep(PAUSE_MS);
            }
        } catch (InterruptedException | RuntimeException failure) {
            // A producer that has failed would look like a stall.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    // On Linux this is the monotonic clock that all processes share.
    private static double seconds() {
        return System.nanoTime() / 1e9;
    }
}
