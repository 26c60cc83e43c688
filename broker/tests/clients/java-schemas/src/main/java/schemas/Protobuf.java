package schemas;

import com.fasterxml.jackson.databind.JsonNode;
import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.DescriptorValidationException;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Message;
import com.google.protobuf.Struct;
import com.google.protobuf.TextFormat;
import com.google.protobuf.Timestamp;
import com.google.protobuf.Value;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.TreeMap;

/** What protobuf-java makes of a file descriptor in base64. Records are of the file's first message. */
final class Protobuf {
    private static final FileDescriptor[] IMPORTS = {
        DescriptorProtos.getDescriptor(), Any.getDescriptor().getFile(), Struct.getDescriptor().getFile(), Timestamp.getDescriptor().getFile()
    };

    private Protobuf() {}

    static Map<String, List<Integer>> indexes(String descriptor) throws IOException, DescriptorValidationException {
        Map<String, List<Integer>> found = new TreeMap<>();
        number(file(descriptor).getMessageTypes(), List.of(), found);
        return found;
    }

    static List<byte[]> records(String descriptor, Random random) throws IOException, DescriptorValidationException {
        Descriptor first = file(descriptor).getMessageTypes().get(0);
        List<byte[]> records = new ArrayList<>();
        for (int i = 0; i < 8; i++) {
            records.add(message(first, random).toByteArray());
        }
        return records;
    }

    /** Each record in the text format, in which equal values are equal texts. */
    static List<String> shown(String descriptor, JsonNode records) throws IOException, DescriptorValidationException {
        Descriptor first = file(descriptor).getMessageTypes().get(0);
        List<String> texts = new ArrayList<>();
        for (JsonNode record : records) {
            texts.add(TextFormat.printer().printToString(DynamicMessage.parseFrom(first, record.binaryValue())));
        }
        return texts;
    }

    private static FileDescriptor file(String descriptor) throws IOException, DescriptorValidationException {
        return FileDescriptor.buildFrom(DescriptorProtos.FileDescriptorProto.parseFrom(Base64.getDecoder().decode(descriptor)), IMPORTS);
    }

    private static void number(List<Descriptor> messages, List<Integer> outer, Map<String, List<Integer>> found) {
        for (Descriptor message : messages) {
            if (!message.getOptions().getMapEntry()) {
                List<Integer> own = new ArrayList<>(outer);
                own.add(message.getIndex());
                found.put(message.getFullName(), own);
                number(message.getNestedTypes(), own, found);
            }
        }
    }

    private static Message message(Descriptor of, Random random) {
        if (of == Any.getDescriptor()) {
            Any unknown = Any.newBuilder().setTypeUrl("example.test/other.Paid").setValue(ByteString.copyFromUtf8("\n\1a")).build();
            return pick(random, unknown, Any.getDefaultInstance(), Any.pack(Timestamp.newBuilder().setSeconds(5).build()));
        }
        if (of == Value.getDescriptor()) {
            Value inner = Value.newBuilder().setStringValue("AA==").build();
            Value likeRaw = Value.newBuilder().setStructValue(Struct.newBuilder().putFields("@bytes", inner)).build();
            return pick(random, inner, likeRaw, Value.newBuilder().setNumberValue(pick(random, 0.1, Double.NaN)).build());
        }
        DynamicMessage.Builder message = DynamicMessage.newBuilder(of);
        for (FieldDescriptor field : of.getFields()) {
            if (field.isRepeated() && random.nextBoolean()) {
                message.addRepeatedField(field, value(field, random));
            } else if (!field.isRepeated() && (of.getOptions().getMapEntry() || random.nextInt(4) > 0)) {
                message.setField(field, value(field, random));
            }
        }
        return message.build();
    }

    private static Object value(FieldDescriptor field, Random random) {
        return switch (field.getJavaType()) {
            case BOOLEAN -> random.nextBoolean();
            case INT -> random.nextInt() >> random.nextInt(32);
            case LONG -> random.nextLong() >> random.nextInt(64);
            case FLOAT -> pick(random, 0.1f, Float.MAX_VALUE, Float.NaN);
            case DOUBLE -> pick(random, 0.1, Double.MIN_VALUE, Double.NEGATIVE_INFINITY);
            case STRING -> pick(random, "", "ä\n\"", "12");
            case BYTE_STRING -> ByteString.copyFrom(new byte[] {(byte) random.nextInt(), -1, -2});
            case ENUM -> field.getEnumType().getValues().get(random.nextInt(field.getEnumType().getValues().size()));
            case MESSAGE -> message(field.getMessageType(), random);
        };
    }

    @SafeVarargs
    private static <T> T pick(Random random, T... items) {
        return items[random.nextInt(items.length)];
    }
}
