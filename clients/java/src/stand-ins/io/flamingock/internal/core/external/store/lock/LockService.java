package io.flamingock.internal.core.external.store.lock;

import io.flamingock.internal.util.id.RunnerId;

public interface LockService {
    LockAcquisition extendLock(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException;

    LockAcquisition getLockInfo(LockKey lockKey);

    void releaseLock(LockKey lockKey, RunnerId owner);
}
