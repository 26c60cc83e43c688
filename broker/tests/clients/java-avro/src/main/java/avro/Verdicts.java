package avro;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Reads a file in which each reader's schema is followed by a writer's. Prints for each pair the verdict, then the reader's text. */
public final class Verdicts {
    private Verdicts() {}

    public static void main(String[] args) throws IOException {
        List<String> lines = Files.readAllLines(Path.of(args[0]));
        StringBuilder out = new StringBuilder();
        for (int i = 0; i < lines.size(); i += 2) {
            Schema reader = parse(lines.get(i));
            Schema writer = parse(lines.get(i + 1));
            out.append(SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType());
            out.append(' ').append(reader).append('\n');
        }
        System.out.print(out);
    }

    private static Schema parse(String text) {
        return new Schema.Parser().setValidateDefaults(false).parse(text);
    }
}
