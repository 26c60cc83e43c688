package schemas;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Random;

/** Answers each line of JSON on standard input with one on standard output. Bytes are in base64, and an exception is {"error": ...}. */
public final class Judge {
    private Judge() {}

    public static void main(String[] args) throws IOException {
        ObjectMapper json = new ObjectMapper();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            Object answer;
            try {
                answer = answer(json.readTree(line));
            } catch (Exception | StackOverflowError error) {
                answer = Map.of("error", error.toString());
            }
            out.println(json.writeValueAsString(answer));
        }
    }

    private static Object answer(JsonNode question) throws Exception {
        String schema = question.path("schema").asText();
        Random random = new Random(question.path("seed").asLong());
        return switch (question.path("ask").asText()) {
            case "avro-text" -> Avro.printed(schema, question.path("reference").asText());
            case "avro-records" -> Avro.records(schema, random);
            case "avro-reads" -> Avro.reads(schema, question.path("writer").asText(), random);
            case "protobuf-text" -> ProtobufText.read(schema);
            case "protobuf-indexes" -> Protobuf.indexes(schema);
            case "protobuf-records" -> Protobuf.records(schema, random);
            case "protobuf-shown" -> Protobuf.shown(schema, question.path("records"));
            default -> throw new IllegalArgumentException("unknown question " + question.path("ask"));
        };
    }
}
