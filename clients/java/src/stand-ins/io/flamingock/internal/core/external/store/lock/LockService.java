package io.flamingock.internal.core.external.store.lock;

import io.flamingock.internal.util.id.RunnerId;

public interface LockService {
    LockAcquisition extendLock(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException;

    /** Flamingock 1.2.1 calls this. */
    LockAcquisition getLock(LockKey lockKey);

    /** Flamingock 1.4.5 calls this instead. */
    LockAcquisition getLockInfo(LockKey lockKey);

    void releaseLock(LockKey lockKey, RunnerId owner);
}
