// Kafka's Java client with TLS and SASL. The argument and the output are described in broker/tests/node/security/clients.rs.

import com.fasterxml.jackson.databind.*;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.*;
import org.apache.kafka.common.serialization.*;

public class Login {
    public static void main(String[] args) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        List<Future<?>> running = new ArrayList<>();
        for (JsonNode trial : new ObjectMapper().readTree(args[0])) {
            running.add(threads.submit(() -> run(trial)));
        }
        List<String> results = new ArrayList<>();
        for (Future<?> one : running) {
            String result = "";
            try {
                one.get();
            } catch (ExecutionException failed) {
                for (Throwable cause = failed.getCause(); cause != null; cause = cause.getCause()) result += cause + "; ";
            }
            results.add(result);
        }
        System.out.println(new ObjectMapper().writeValueAsString(results));
        System.exit(0);
    }

    static Map<String, Object> settings(JsonNode trial) throws Exception {
        Map<String, String> text = new HashMap<>();
        trial.fields().forEachRemaining(field -> text.put(field.getKey(), field.getValue().asText()));
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", text.get("brokers"), "security.protocol", text.get("protocol"),
                "max.block.ms", trial.get("patience").asInt() * 1000, "fetch.max.wait.ms", 100, "enable.metrics.push", false));
        if (!text.get("ca").isEmpty()) settings.putAll(Map.of("ssl.truststore.type", "PEM", "ssl.truststore.location", text.get("ca")));
        if (!text.get("key").isEmpty()) {
            settings.putAll(Map.of("ssl.keystore.type", "PEM", "ssl.keystore.key", Files.readString(Path.of(text.get("key"))),
                    "ssl.keystore.certificate.chain", Files.readString(Path.of(text.get("certificate")))));
        }
        String mechanism = text.get("mechanism");
        if (mechanism.isEmpty()) return settings;
        String module = mechanism.equals("PLAIN") ? "plain.Plain" : mechanism.equals("OAUTHBEARER") ? "oauthbearer.OAuthBearer" : "scram.Scram";
        settings.put("sasl.mechanism", mechanism);
        settings.put("sasl.jaas.config", "org.apache.kafka.common.security.%sLoginModule required username=\"%s\" password=\"%s\"%s;"
                .formatted(module, text.get("user"), text.get("password"), trial.get("token").asBoolean() ? " tokenauth=\"true\"" : ""));
        if (mechanism.equals("OAUTHBEARER")) settings.put("sasl.login.callback.handler.class", GivenToken.class);
        return settings;
    }

    static Void run(JsonNode trial) throws Exception {
        TopicPartition partition = new TopicPartition(trial.get("topic").asText(), 0);
        String value = "0123456789".repeat(5000);
        int patience = trial.get("patience").asInt();
        long offset = -1, until = 0;
        var producer = new KafkaProducer<>(settings(trial), new StringSerializer(), new StringSerializer());
        try {
            while (offset < 0 || System.currentTimeMillis() < until) {
                offset = producer.send(new ProducerRecord<>(partition.topic(), 0, null, value)).get(patience, TimeUnit.SECONDS).offset();
                if (until == 0) until = System.currentTimeMillis() + trial.get("seconds").asInt() * 1000;
                Thread.sleep(50);
            }
        } finally {
            producer.close(Duration.ZERO);
        }
        try (var consumer = new KafkaConsumer<>(settings(trial), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            var records = consumer.poll(Duration.ofSeconds(patience)).iterator();
            if (!records.hasNext() || !records.next().value().equals(value)) throw new Exception("the record was not read back");
        }
        return null;
    }

    /** Logs in with the token that the case has as its password. */
    public static class GivenToken implements AuthenticateCallbackHandler {
        private String token;

        public void configure(Map<String, ?> settings, String mechanism, List<AppConfigurationEntry> entries) {
            token = (String) entries.get(0).getOptions().get("password");
        }

        public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
            if (!(callbacks[0] instanceof OAuthBearerTokenCallback asked)) throw new UnsupportedCallbackException(callbacks[0]);
            long now = System.currentTimeMillis();
            asked.token(new org.apache.kafka.common.security.oauthbearer.internals.secured.BasicOAuthBearerToken(token, Set.of(), now + 3_600_000, "given", now));
        }

        public void close() {}
    }
}
