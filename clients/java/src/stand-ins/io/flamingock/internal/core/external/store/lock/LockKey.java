package io.flamingock.internal.core.external.store.lock;

public final class LockKey {
    private final String text;

    private LockKey(String text) {
        this.text = text;
    }

    public static LockKey fromString(String value) {
        return new LockKey(value);
    }

    @Override
    public String toString() {
        return text;
    }
}
