package schemas;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.math.BigInteger;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.LogicalTypes;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/** What Java Avro prints, writes and reads. */
final class Avro {
    /** Texts that could be taken for a symbol, a number or the wrapper of a union. */
    private static final List<String> TEXTS = List.of("", "A", "NaN", "12.50", "ä€", "string", "int", "a0", "map");

    private static final int DEPTH_MAX = 40;

    private Avro() {}

    /** The schema as a generated class has it, with the type of its reference written out. */
    static String printed(String text, String reference) {
        Schema.Parser parser = new Schema.Parser().setValidateDefaults(false);
        if (!reference.isEmpty()) {
            parser.parse(reference);
        }
        return parser.parse(text).toString();
    }

    /** Records as bytes, and in Avro's JSON encoding. */
    static List<Map<String, Object>> records(String text, Random random) throws IOException {
        Schema schema = parse(text);
        List<Map<String, Object>> records = new ArrayList<>();
        for (byte[] bytes : generate(schema, 8, random)) {
            Object record = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().binaryDecoder(bytes, null));
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            Encoder json = EncoderFactory.get().jsonEncoder(schema, out);
            new GenericDatumWriter<>(schema).write(record, json);
            json.flush();
            records.add(Map.of("bytes", bytes, "json", out.toString(StandardCharsets.UTF_8)));
        }
        return records;
    }

    /** The verdict of Avro's own check, whether the reader's defaults are valid, and why the reader fails on the writer's records. */
    static Map<String, Object> reads(String readerText, String writerText, Random random) throws IOException {
        Schema reader = parse(readerText);
        Schema writer = parse(writerText);
        List<byte[]> records = generate(writer, 60, random);
        // Each of Avro's two readers has a bug that the other lacks: the fast one throws on the valid default [] of a union, and the
        // classic one when it skips some recursive records. A pair is unreadable if both fail.
        String failure = failure(reader, writer, records, true).isEmpty() ? "" : failure(reader, writer, records, false);
        boolean passesCheck = passesCheck(reader, writer);
        return Map.of("records", records.size(), "failure", failure, "passesCheck", passesCheck, "isValid", isValid(readerText));
    }

    private static String failure(Schema reader, Schema writer, List<byte[]> records, boolean isFast) {
        try {
            GenericDatumReader<Object> resolving = new GenericDatumReader<>(writer, reader, new GenericData().setFastReaderEnabled(isFast));
            for (byte[] bytes : records) {
                resolving.read(null, DecoderFactory.get().binaryDecoder(bytes, null));
            }
            return "";
        } catch (IOException | RuntimeException | StackOverflowError error) {
            return error.toString();
        }
    }

    private static boolean passesCheck(Schema reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities().isEmpty();
        } catch (AvroRuntimeException twoFieldsMatch) {
            return false;
        }
    }

    private static boolean isValid(String text) {
        try {
            new Schema.Parser().parse(text);
            return true;
        } catch (RuntimeException error) {
            return false;
        }
    }

    private static Schema parse(String text) {
        return new Schema.Parser().setValidateDefaults(false).parse(text);
    }

    /** Fewer than asked for if the schema contains itself without a way out. */
    private static List<byte[]> generate(Schema schema, int count, Random random) throws IOException {
        List<byte[]> records = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            if (write(schema, EncoderFactory.get().directBinaryEncoder(out, null), random, 0)) {
                records.add(out.toByteArray());
            }
        }
        return records;
    }

    private static boolean write(Schema schema, Encoder out, Random random, int depth) throws IOException {
        if (depth > DEPTH_MAX) {
            return false;
        }
        switch (schema.getType()) {
            case NULL -> out.writeNull();
            case BOOLEAN -> out.writeBoolean(random.nextBoolean());
            case INT -> out.writeInt(random.nextInt() >> random.nextInt(32));
            case LONG -> out.writeLong(random.nextLong() >> random.nextInt(64));
            case FLOAT -> out.writeFloat(List.of(5f, 0.1f, Float.NaN, Float.MAX_VALUE).get(random.nextInt(4)));
            case DOUBLE -> out.writeDouble(List.of(5d, 0.1, Double.NEGATIVE_INFINITY, 1e-300).get(random.nextInt(4)));
            case STRING -> out.writeString(text(random));
            case BYTES -> out.writeBytes(bytes(schema, random));
            case FIXED -> out.writeFixed(Arrays.copyOf(bytes(schema, random), schema.getFixedSize()));
            case ENUM -> out.writeEnum(random.nextInt(schema.getEnumSymbols().size()));
            case UNION -> {
                int index = random.nextInt(schema.getTypes().size());
                out.writeIndex(index);
                return write(schema.getTypes().get(index), out, random, depth + 1);
            }
            case RECORD -> {
                for (Schema.Field field : schema.getFields()) {
                    if (!write(field.schema(), out, random, depth + 1)) {
                        return false;
                    }
                }
            }
            case ARRAY, MAP -> {
                boolean isMap = schema.getType() == Schema.Type.MAP;
                if (depth < 8 && random.nextInt(4) > 0) {
                    out.writeLong(1);
                    if (isMap) {
                        out.writeString(text(random));
                    }
                    if (!write(isMap ? schema.getValueType() : schema.getElementType(), out, random, depth + 1)) {
                        return false;
                    }
                }
                out.writeLong(0);
            }
        }
        return true;
    }

    private static byte[] bytes(Schema schema, Random random) {
        boolean isDecimal = schema.getLogicalType() instanceof LogicalTypes.Decimal;
        return isDecimal ? BigInteger.valueOf(random.nextInt(200) - 70).toByteArray() : text(random).getBytes(StandardCharsets.UTF_8);
    }

    private static String text(Random random) {
        return TEXTS.get(random.nextInt(TEXTS.size()));
    }
}
