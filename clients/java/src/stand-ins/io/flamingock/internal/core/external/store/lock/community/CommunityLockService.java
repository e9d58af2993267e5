package io.flamingock.internal.core.external.store.lock.community;

import io.flamingock.internal.core.external.store.lock.LockAcquisition;
import io.flamingock.internal.core.external.store.lock.LockKey;
import io.flamingock.internal.core.external.store.lock.LockService;
import io.flamingock.internal.core.external.store.lock.LockServiceException;
import io.flamingock.internal.util.id.RunnerId;

public interface CommunityLockService extends LockService {
    LockAcquisition upsert(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException;
}
