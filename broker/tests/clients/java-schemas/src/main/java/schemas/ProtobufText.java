package schemas;

import com.squareup.wire.schema.Location;
import com.squareup.wire.schema.internal.parser.FieldElement;
import com.squareup.wire.schema.internal.parser.MessageElement;
import com.squareup.wire.schema.internal.parser.OptionElement;
import com.squareup.wire.schema.internal.parser.ProtoFileElement;
import com.squareup.wire.schema.internal.parser.ProtoParser;
import com.squareup.wire.schema.internal.parser.TypeElement;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/** What Square's parser, which Java's serializers use, finds in a Protobuf text. */
final class ProtobufText {
    private ProtobufText() {}

    /** The indexes of the messages, also as counted with normalize; the values of the fields' options; and the text printed again. */
    static Map<String, Object> read(String text) {
        ProtoFileElement file = ProtoParser.Companion.parse(Location.get("default"), text);
        Map<String, List<Integer>> indexes = new TreeMap<>();
        Map<String, List<Integer>> normalized = new TreeMap<>();
        Set<String> options = new TreeSet<>();
        number(file.getTypes(), file.getPackageName(), List.of(), true, indexes);
        number(file.getTypes(), file.getPackageName(), List.of(), false, normalized);
        collectOptions(file.getTypes(), options);
        return Map.of("indexes", indexes, "normalizedIndexes", normalized, "options", options, "printed", file.toSchema());
    }

    private static void number(
            List<TypeElement> types, String scope, List<Integer> outer, boolean countsEntries, Map<String, List<Integer>> found) {
        int index = 0;
        for (TypeElement type : types) {
            boolean isEntry = type.getOptions().stream().anyMatch(option -> option.getName().equals("map_entry"));
            if (type instanceof MessageElement && (countsEntries || !isEntry)) {
                List<Integer> own = new ArrayList<>(outer);
                own.add(index++);
                if (!isEntry) {
                    found.put(scope + "." + type.getName(), own);
                    number(type.getNestedTypes(), scope + "." + type.getName(), own, countsEntries, found);
                }
            }
        }
    }

    private static void collectOptions(List<TypeElement> types, Set<String> found) {
        for (TypeElement type : types) {
            if (type instanceof MessageElement message) {
                for (FieldElement field : message.getFields()) {
                    field.getOptions().forEach(option -> flatten(message.getName() + " " + field.getName(), option, found));
                }
                collectOptions(message.getNestedTypes(), found);
            }
        }
    }

    private static void flatten(String path, Object value, Set<String> found) {
        if (value instanceof OptionElement option) {
            Object inner = option.getValue();
            boolean isNumber = option.getKind() == OptionElement.Kind.NUMBER;
            flatten(path + " " + simple(option.getName()), isNumber ? number(inner) : inner, found);
        } else if (value instanceof OptionElement.OptionPrimitive primitive) {
            boolean isNumber = primitive.getKind() == OptionElement.Kind.NUMBER;
            flatten(path, isNumber ? number(primitive.getValue()) : primitive.getValue(), found);
        } else if (value instanceof Map<?, ?> members) {
            members.forEach((name, member) -> flatten(path + " " + simple(name.toString()), member, found));
        } else if (value instanceof List<?> items) {
            items.forEach(item -> flatten(path, item, found));
        } else {
            found.add(path + " = " + value);
        }
    }

    private static String number(Object word) {
        return word.equals("-inf") ? "-inf" : new BigDecimal(word.toString()).stripTrailingZeros().toPlainString();
    }

    private static String simple(String name) {
        return name.substring(name.lastIndexOf('.') + 1).replaceAll("[\\[\\]]", "");
    }
}
