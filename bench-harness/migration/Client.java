// The application of client.py with Kafka's Java client.

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

final class Client {
    public static void main(String[] args) throws InterruptedException {
        String name = args[0];
        Map<String, Object> settings = Map.of("bootstrap.servers", args[1], "group.id", name, "auto.offset.reset", "earliest");
        new Thread(() -> consume(name, settings)).start();
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            String value = Integer.toString(number);
            producer.send(new ProducerRecord<>(name, value, value), (at, error) ->
                System.out.println(error == null ? "acked " + at.partition() + " " + at.offset() + " " + value : "failed " + error));
            Thread.sleep(50);
        }
    }

    private static void consume(String name, Map<String, Object> settings) {
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                System.out.println("read " + record.partition() + " " + record.offset() + " " + record.value());
            }
        }
    }
}
