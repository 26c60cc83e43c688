// The copier of broker/tests/clients/interop/exactly_once.rs with Kafka's Java client.
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class Copy {
    public static void main(String[] args) {
        try {
            copy(args);
        } catch (Exception failure) {
            // Java's launcher of source files cannot print an exception that another thread has made.
            failure.printStackTrace();
            System.exit(1);
        }
    }

    private static void copy(String[] args) throws Exception {
        String bootstrap = args[0], name = args[1];
        int hold = Integer.parseInt(args[2]);
        var producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap, "transactional.id", name), new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        var consumer = new KafkaConsumer<>(
                Map.of("bootstrap.servers", bootstrap, "group.id", name, "group.instance.id", name, "isolation.level", "read_committed",
                        "enable.auto.commit", false, "auto.offset.reset", "earliest", "max.poll.records", 10),
                new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(name + "-in"));
        for (int number = 1; ; ) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            producer.beginTransaction();
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            for (var record : records) {
                producer.send(new ProducerRecord<>(name + "-out", Integer.parseInt(record.value()) % 3, null, "copy of " + record.value()));
                offsets.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
            }
            producer.flush();
            producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            if (number == hold) {
                System.out.println("holding");
                System.in.read();
                try {
                    producer.commitTransaction();
                    System.out.println("committed");
                } catch (KafkaException refusal) {
                    System.out.println("refused " + refusal);
                }
                System.exit(0);
            } else if (number % 3 == 0) {
                producer.abortTransaction();
                records.partitions().forEach(partition -> consumer.seek(partition, records.records(partition).get(0).offset()));
                System.out.println("aborted");
            } else {
                producer.commitTransaction();
                System.out.println("committed");
            }
            number++;
        }
    }
}
