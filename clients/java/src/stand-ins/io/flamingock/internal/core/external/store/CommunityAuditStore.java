package io.flamingock.internal.core.external.store;

import io.flamingock.internal.core.external.store.lock.community.CommunityLockService;

public interface CommunityAuditStore {
    CommunityLockService getLockService();

    /** Stands for the other methods, which differ between versions. */
    default Runnable getCloser() {
        return () -> {};
    }
}
