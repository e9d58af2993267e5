package dev.leasewarden;

import java.util.regex.Pattern;

/** The server's flat objects. The JDK has no JSON parser, and this library requires no other. */
final class Json {
    private static final Pattern CONTROL = Pattern.compile("\\p{Cntrl}");

    private Json() {}

    /** A field, or null. */
    static String text(String json, String field) {
        // Without the possessive quantifiers, a long name overflows the stack.
        var found = Pattern.compile(Pattern.quote(quote(field)) + ":\"((?:[^\"\\\\]++|\\\\.)*+)\"").matcher(json);
        // Names have no control characters. In messages, they stay escaped.
        return found.find() ? found.group(1).replaceAll("\\\\([\"\\\\])", "$1") : null;
    }

    /** A field, or 0. */
    static long number(String json, String field) {
        var found = Pattern.compile(quote(field) + ":(\\d+)").matcher(json);
        return found.find() ? Long.parseLong(found.group(1)) : 0;
    }

    static String quote(String text) {
        var escaped = text.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n").replace("\r", "\\r");
        return '"' + CONTROL.matcher(escaped).replaceAll(found -> String.format("\\\\u%04x", (int) found.group().charAt(0))) + '"';
    }
}
