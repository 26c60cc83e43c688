// Asks Apache Kafka which values it takes for the settings that `config.md` lists, at their edges, and writes a line for each setting: where it
// is set, its name, and for each value `VALUE => READ`, what Kafka reads, or `VALUE => !` when it refuses. A static value is given to the classes that
// read server.properties; a dynamic one is asked of a broker that this program starts in the same process, with IncrementalAlterConfigs on trial.
// `brokers`, what holds for all brokers, is left out where it is as for one `broker`.
//
//   java -cp "LIBS/*" broker/tests/config/Verdicts.java broker/docs/reference/config.md broker/tests/config/kafka-4.4-values.tsv
//
// LIBS has the jars of org.apache.kafka:kafka_2.13:4.4.0 and org.apache.kafka:kafka-tools:4.4.0 with what they depend on.

import java.io.*;
import java.net.ServerSocket;
import java.nio.file.*;
import java.util.*;
import java.util.regex.*;
import kafka.server.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.config.*;
import org.apache.kafka.common.config.ConfigDef.*;
import org.apache.kafka.common.utils.*;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.metrics.ClientMetricsConfigs;
import org.apache.kafka.storage.internals.log.LogConfig;

public class Verdicts {
    static final String TOPIC = "edges";
    /** Where and who a broker is belongs to each broker. */
    static final Set<String> OWN = Set.of("node.id", "log.dirs", "listeners", "advertised.listeners", "listener.security.protocol.map", "cordoned.log.dirs",
        "controller.listener.names", "inter.broker.listener.name");
    static final Map<String, List<String>> rows = new LinkedHashMap<>();

    public static void main(String[] args) throws Exception {
        Map<String, List<String>> ours = names(Path.of(args[0]));
        Path dir = Files.createTempDirectory("verdicts");
        Properties base = base(dir);
        statics(base, ours.get("Broker settings"));
        Path file = dir.resolve("server.properties");
        try (Writer out = Files.newBufferedWriter(file)) {
            base.store(out, null);
        }
        var silent = new PrintStream(OutputStream.nullOutputStream());
        kafka.tools.StorageTool.execute(new String[] {"format", "-t", "AAAAAAAAAAAAAAAAAAAAAQ", "-c", file.toString()}, silent);
        var server = new KafkaRaftServer(KafkaConfig.fromProps(base, false), Time.SYSTEM);
        server.startup();
        String address = base.getProperty("advertised.listeners").substring("PLAINTEXT://".length());
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            admin.createTopics(List.of(new NewTopic(TOPIC, 1, (short) 1))).all().get();
            var broker = KafkaConfig.configDef();
            dynamics(admin, "topic", ConfigResource.Type.TOPIC, TOPIC, ours.get("Topic settings"), LogConfig.configDefCopy());
            dynamics(admin, "broker", ConfigResource.Type.BROKER, "1", ours.get("Broker settings"), broker);
            dynamics(admin, "brokers", ConfigResource.Type.BROKER, "", ours.get("Broker settings"), broker);
            dynamics(admin, "group", ConfigResource.Type.GROUP, "g", ours.get("Group settings"), GroupConfig.CONFIG_DEF);
            var metrics = ours.get("Client metrics subscriptions");
            dynamics(admin, "client-metrics", ConfigResource.Type.CLIENT_METRICS, "m", metrics, ClientMetricsConfigs.configDef());
        }
        rows.entrySet().removeIf(row -> row.getKey().startsWith("brokers\t") && row.getValue().equals(rows.get(row.getKey().replace("brokers\t", "broker\t"))));
        Files.write(Path.of(args[1]), rows.entrySet().stream().map(row -> row.getKey() + "\t" + String.join("\t", row.getValue())).toList());
        Runtime.getRuntime().halt(0);
    }

    /** The names of each section of the document. */
    static Map<String, List<String>> names(Path document) throws IOException {
        Map<String, List<String>> names = new HashMap<>();
        String section = "";
        for (String line : Files.readAllLines(document)) {
            if (line.startsWith("## ")) section = line.substring(3).replace(" without effect", "");
            Matcher row = Pattern.compile("^\\| `([^`]+)` \\|.*").matcher(line);
            if (row.matches()) names.computeIfAbsent(section, s -> new ArrayList<>()).add(row.group(1));
        }
        return names;
    }

    static Properties base(Path dir) throws IOException {
        int[] ports = new int[2];
        for (int i = 0; i < 2; i++) {
            try (ServerSocket free = new ServerSocket(0)) {
                ports[i] = free.getLocalPort();
            }
        }
        Properties base = new Properties();
        base.put("process.roles", "broker,controller");
        base.put("node.id", "1");
        base.put("controller.quorum.voters", "1@127.0.0.1:" + ports[1]);
        base.put("listeners", "PLAINTEXT://127.0.0.1:" + ports[0] + ",CONTROLLER://127.0.0.1:" + ports[1]);
        base.put("advertised.listeners", "PLAINTEXT://127.0.0.1:" + ports[0]);
        base.put("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");
        base.put("controller.listener.names", "CONTROLLER");
        base.put("log.dirs", dir.resolve("data").toString());
        for (String one : List.of("offsets.topic.replication.factor", "transaction.state.log.replication.factor", "transaction.state.log.min.isr"))
            base.put(one, "1");
        return base;
    }

    static void statics(Properties base, List<String> names) {
        for (String name : names) {
            ConfigKey key = KafkaConfig.configDef().configKeys().get(name);
            if (key == null || OWN.contains(name)) continue;
            for (String value : values(key)) {
                Properties all = new Properties();
                all.putAll(base);
                all.put(name, value);
                try {
                    KafkaConfig config = KafkaConfig.fromProps(all, false);
                    // What a start reads besides.
                    new LogConfig(config.extractLogConfigMap());
                    config.maxConnectionsPerIpOverrides();
                    row("static", name, value, ConfigDef.convertToString(config.values().get(name), key.type));
                } catch (Exception e) {
                    refused("static", name, value, e);
                }
            }
        }
    }

    static void dynamics(Admin admin, String scope, ConfigResource.Type type, String resource, List<String> names, ConfigDef def) throws Exception {
        Set<String> dynamic = org.apache.kafka.server.config.DynamicBrokerConfig.ALL_DYNAMIC_CONFIGS;
        boolean ofBroker = type == ConfigResource.Type.BROKER;
        for (String name : ofBroker ? new TreeSet<>(dynamic) : names) {
            ConfigKey key = def.configKeys().get(name);
            if (OWN.contains(name)) continue;
            // Throttles of reassignments are no part of the classes.
            if (key == null && ofBroker) key = new ConfigDef().define(name, Type.LONG, 1L, Range.atLeast(0), Importance.LOW, "").configKeys().get(name);
            if (key == null) continue;
            Map<String, org.apache.kafka.common.KafkaFuture<Void>> answers = new LinkedHashMap<>();
            for (String value : values(key)) {
                var change = List.of(new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET));
                var asked = Map.<ConfigResource, Collection<AlterConfigOp>>of(new ConfigResource(type, resource), change);
                answers.put(value, admin.incrementalAlterConfigs(asked, new AlterConfigsOptions().validateOnly(true)).all());
            }
            for (var answer : answers.entrySet()) {
                try {
                    answer.getValue().get();
                    Object parsed = ConfigDef.parseType(name, answer.getKey(), key.type);
                    // The broker itself is left as it is.
                    row(scope, name, answer.getKey(), ofBroker ? ConfigDef.convertToString(parsed, key.type) : shown(admin, type, resource, name, answer.getKey()));
                } catch (Exception e) {
                    refused(scope, name, answer.getKey(), e);
                }
            }
        }
    }

    /** What DescribeConfigs shows of a value that is set; `?` when Kafka takes it and does not put it in force. */
    static String shown(Admin admin, ConfigResource.Type type, String resource, String name, String value) throws Exception {
        String shown = null;
        for (var op : List.of(AlterConfigOp.OpType.SET, AlterConfigOp.OpType.DELETE)) {
            var of = new ConfigResource(type, resource);
            admin.incrementalAlterConfigs(Map.of(of, List.of(new AlterConfigOp(new ConfigEntry(name, value), op)))).all().get();
            boolean isSet = op == AlterConfigOp.OpType.SET;
            long end = System.nanoTime() + 1_000_000_000L;
            while (true) {
                if (System.nanoTime() > end) return "?";
                ConfigEntry entry = admin.describeConfigs(List.of(of)).all().get().get(of).get(name);
                if (isSet == (entry != null && entry.source().name().equals("DYNAMIC_" + type.name() + "_CONFIG"))) {
                    if (isSet) shown = entry.value();
                    break;
                }
                Thread.sleep(1);
            }
        }
        return shown;
    }

    /** With WHY in the environment Kafka's reasons are printed. */
    static void refused(String scope, String name, String value, Exception why) {
        if (System.getenv("WHY") != null) System.err.println("why: " + scope + " " + name + " '" + value + "': " + why.getMessage());
        row(scope, name, value, "!");
    }

    static void row(String scope, String name, String value, String verdict) {
        rows.computeIfAbsent(scope + "\t" + name, row -> new ArrayList<>()).add(value + " => " + verdict);
    }

    /** The values to try: the edges of the type and of what the setting's own check names. */
    static Collection<String> values(ConfigKey key) {
        String bounds = key.validator == null ? "" : key.validator.toString();
        Set<String> values = new LinkedHashSet<>();
        switch (key.type) {
            case BOOLEAN -> values.addAll(List.of("true", "FALSE", " True ", "", "yes", "1"));
            case SHORT, INT, LONG -> {
                long max = key.type == Type.SHORT ? Short.MAX_VALUE : key.type == Type.INT ? Integer.MAX_VALUE : Long.MAX_VALUE;
                values.addAll(List.of("-2", "-1", "0", "1", "" + max, new java.math.BigInteger("" + max).add(java.math.BigInteger.ONE).toString()));
                Matcher number = Pattern.compile("-?\\d+").matcher(bounds);
                while (number.find()) {
                    long edge = Long.parseLong(number.group());
                    for (long near = edge - 1; near <= edge + 1 && edge != max; near++) values.add("" + near);
                }
                long fine = key.defaultValue instanceof Number n && n.longValue() > 1 ? n.longValue() : 5;
                if (fine != max) values.addAll(List.of("" + (fine - 1), "" + (fine + 1), "" + fine * 2));
                values.addAll(List.of("" + fine, " " + fine + " ", "+" + fine, fine + ".0", "", "1e3", "1_000", "soon"));
            }
            case DOUBLE -> values.addAll(List.of("-1", "-0.1", "0", "0.5", "1", "1.1", " 0.5 ", "1e3", ".5", "0.5d", "0,5", "", "NaN", "Infinity", "1e999"));
            case LIST, STRING -> {
                Matcher list = Pattern.compile("\\[(.*)\\]").matcher(bounds);
                String[] known = list.find() && !list.group(1).isBlank() && !list.group(1).contains("]") ? list.group(1).split(", *") : new String[] {"a", "b"};
                if (key.name.equals("group.consumer.assignors")) known = new String[] {"uniform", "range"};
                String a = known[0], b = known[known.length - 1];
                values.addAll(List.of(known));
                values.addAll(List.of(" " + a + " ", a.toUpperCase(Locale.ROOT), a.toLowerCase(Locale.ROOT), "", " ", "zzz"));
                if (key.type == Type.LIST || key.name.endsWith(".overrides"))
                    values.addAll(List.of(a + "," + b, " " + b + " , " + a, a + "," + a, a + ",," + b, "," + a, a + ",", ",", a + ",zzz", a + ";" + b));
                if (key.name.endsWith("throttled.replicas")) values.addAll(List.of("*", "0:1", "0:1,1:1", "0:1, 1:1", "0:1,0:1", "0", "0:x", "-1:1", "0:-1", "0:1,*", "*,*", "0:1:2"));
                if (key.name.endsWith(".overrides"))
                    values.addAll(List.of("127.0.0.1:5", "127.0.0.1:0", "127.0.0.1:-1", "127.0.0.1:5,10.0.0.1:6", " 127.0.0.1 : 5 , 10.0.0.1:6", "127.0.0.1:x", "127.0.0.1", "localhost:5", "::1:5", "[::1]:5", "127.0.0.1:2147483648"));
                if (key.name.equals("match"))
                    values.addAll(List.of("client_id=a", "client_id = a", "client_id=a,client_id=b", "CLIENT_ID=a", "client_id=(", "client_id=", "client_id", "client_id=a=b", "client_id=a=", "client_source_port=1,client_id=.*"));
                if (key.name.equals("metrics")) values.addAll(List.of("*", "org.apache.kafka.", "*,a"));
            }
            default -> values.addAll(List.of("a", "", " a "));
        }
        return values;
    }
}
