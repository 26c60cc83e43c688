// Fills in kafka-4.4-kerberos-names.tsv: the user that Kafka makes of each principal (first line) by each list of rules (first column).
//
//   java -cp "$KAFKA_LIBS/*" broker/tests/config/KerberosNames.java broker/tests/config/kafka-4.4-kerberos-names.tsv

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;

public class KerberosNames {
    public static void main(String[] args) throws Exception {
        List<String> lines = Files.readAllLines(Path.of(args[0]));
        List<String> head = List.of(lines.get(0).split("\t"));
        List<String> filled = new ArrayList<>(lines.subList(0, 1));
        for (String line : lines.subList(1, lines.size())) {
            String rules = line.split("\t")[0];
            filled.add(rules + "\t" + names(rules, head.subList(1, head.size())));
        }
        Files.write(Path.of(args[0]), filled);
    }

    static String names(String rules, List<String> principals) {
        KerberosShortNamer namer;
        try {
            namer = KerberosShortNamer.fromUnparsedRules("EXAMPLE.COM", List.of(rules.trim().split("\\s*,\\s*")));
        } catch (IllegalArgumentException refused) {
            return "invalid";
        }
        List<String> names = new ArrayList<>();
        for (String principal : principals) {
            try {
                names.add(namer.shortName(KerberosName.parse(principal)));
            } catch (Exception refused) {
                names.add("!");
            }
        }
        return String.join("\t", names);
    }
}
