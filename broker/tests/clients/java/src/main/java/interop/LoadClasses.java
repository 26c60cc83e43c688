// Loads the classes that the client program needs, so that the build can put them into an archive for quicker starts.
package interop;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class LoadClasses {
    private static final String USED = "org/apache/kafka/(clients|common/(errors|message|network|protocol|record|requests|utils))/.*[.]class";

    public static void main(String[] args) throws Exception {
        Main.JSON.writeValueAsString(Main.JSON.readTree("{\"a\":[1,null,\"b\"]}"));
        try (ServerSocket silent = new ServerSocket(0, 10, InetAddress.getByName("127.0.0.1"))) {
            Map<String, Object> config = Map.of("bootstrap.servers", "127.0.0.1:" + silent.getLocalPort(), "group.id", "none");
            Admin.create(config).close(Duration.ofMillis(100));
            new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer()).close(Duration.ofMillis(100));
            new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer()).close();
        }
        try (JarFile jar = new JarFile(Path.of(Admin.class.getProtectionDomain().getCodeSource().getLocation().toURI()).toFile())) {
            for (JarEntry entry : Collections.list(jar.entries())) {
                if (entry.getName().matches(USED)) {
                    Class.forName(entry.getName().replace(".class", "").replace('/', '.'), false, Admin.class.getClassLoader());
                }
            }
        }
        System.exit(0);
    }
}
