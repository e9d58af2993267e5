package io.flamingock.internal.util.id;

public final class RunnerId {
    private final String text;

    private RunnerId(String text) {
        this.text = text;
    }

    public static RunnerId fromString(String value) {
        return new RunnerId(value);
    }

    @Override
    public String toString() {
        return text;
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof RunnerId id && id.text.equals(text);
    }

    @Override
    public int hashCode() {
        return text.hashCode();
    }
}
