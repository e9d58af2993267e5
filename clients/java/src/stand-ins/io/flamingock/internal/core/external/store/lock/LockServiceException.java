package io.flamingock.internal.core.external.store.lock;

public class LockServiceException extends RuntimeException {
    private static final long serialVersionUID = 1;

    public LockServiceException(String acquireLockQuery, String newLockEntity, String dbErrorDetail) {
        super(acquireLockQuery + ", " + newLockEntity + ": " + dbErrorDetail);
    }
}
