package dev.leasewarden;

import java.util.regex.Pattern;

/** The server's flat objects. The JDK has no JSON parser, and this library requires no other. */
final class Json {
    private static final Pattern CONTROL = Pattern.compile("\\p{Cntrl}");
    /** Without the possessive quantifiers, a long name overflows the stack. */
    private static final Pattern TEXT = Pattern.compile("\"((?:[^\"\\\\]++|\\\\.)*+)\"");
    private static final Pattern ESCAPE = Pattern.compile("\\\\([\"\\\\])");
    private static final Pattern NUMBER = Pattern.compile("(\\d+)");

    private Json() {}

    /** A field, or null. */
    static String text(String json, String field) {
        var text = find(json, field, TEXT);
        // Names have no control characters. In messages, they stay escaped.
        return text == null ? null : ESCAPE.matcher(text).replaceAll("$1");
    }

    /** A field, or 0. */
    static long number(String json, String field) {
        var digits = find(json, field, NUMBER);
        return digits == null ? 0 : Long.parseLong(digits);
    }

    private static String find(String json, String field, Pattern value) {
        var key = quote(field) + ":";
        for (var at = json.indexOf(key); at >= 0; at = json.indexOf(key, at + 1)) {
            var found = value.matcher(json).region(at + key.length(), json.length());
            if (found.lookingAt()) {
                return found.group(1);
            }
        }
        return null;
    }

    static String quote(String text) {
        var escaped = text.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n").replace("\r", "\\r");
        return '"' + CONTROL.matcher(escaped).replaceAll(found -> String.format("\\\\u%04x", (int) found.group().charAt(0))) + '"';
    }
}
