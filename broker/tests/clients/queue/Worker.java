import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer with Kafka's own client. broker/tests/clients/queues.rs describes its arguments and output. */
public final class Worker {
    private static AcknowledgeType verdict(String job, int delivery) {
        if (job.startsWith("reject")) {
            return AcknowledgeType.REJECT;
        }
        return job.startsWith("poison") || job.startsWith("retry") && delivery == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
    }

    private static boolean isConfirmed(KafkaShareConsumer<String, String> consumer) {
        try {
            var outcomes = consumer.commitSync(Duration.ofSeconds(2));
            return !outcomes.isEmpty() && outcomes.values().stream().allMatch(Optional::isEmpty);
        } catch (TimeoutException late) {
            // On a busy host, the client throws this instead of returning it for each partition.
            return false;
        }
    }

    public static void main(String[] args) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit",
            "max.poll.records", 10,
            "fetch.max.wait.ms", 200);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            while (true) {
                List<String> finished = new ArrayList<>();
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    short delivery = record.deliveryCount().orElseThrow();
                    System.out.println("got " + record.value() + " " + delivery);
                    AcknowledgeType type = verdict(record.value(), delivery);
                    consumer.acknowledge(record, type);
                    if (type != AcknowledgeType.RELEASE) {
                        finished.add(record.value());
                    }
                }
                if (isConfirmed(consumer)) {
                    finished.forEach(job -> System.out.println("done " + job));
                }
            }
        }
    }
}
