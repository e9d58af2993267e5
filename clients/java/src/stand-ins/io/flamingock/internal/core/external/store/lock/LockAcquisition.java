package io.flamingock.internal.core.external.store.lock;

import io.flamingock.internal.util.id.RunnerId;

public class LockAcquisition {
    private final RunnerId owner;
    private final long millis;

    public LockAcquisition(RunnerId owner, long acquiredForMillis) {
        this.owner = owner;
        millis = acquiredForMillis;
    }

    public RunnerId getOwner() {
        return owner;
    }

    public long getAcquiredForMillis() {
        return millis;
    }
}
