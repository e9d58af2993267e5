package dev.leasewarden;

import io.flamingock.internal.core.external.store.lock.LockAcquisition;
import io.flamingock.internal.core.external.store.lock.LockKey;
import io.flamingock.internal.core.external.store.lock.LockServiceException;
import io.flamingock.internal.core.external.store.lock.community.CommunityLockService;
import io.flamingock.internal.util.id.RunnerId;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;

/**
 * Flamingock's locks, through {@code leasewarden serve}. Return this from the
 * {@code getLockService} of your audit store.
 */
public final class FlamingockLocks implements CommunityLockService {
    private static final System.Logger LOG = System.getLogger(FlamingockLocks.class.getName());

    private final Leasewarden locks;

    public FlamingockLocks(Leasewarden locks) {
        this.locks = locks;
    }

    @Override
    public LockAcquisition upsert(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException {
        return granted("acquire", key, owner, leaseMillis, lease -> locks.acquire(key.toString(), owner.toString(), lease));
    }

    /** If the lock has expired, but no other instance has taken it, the owner gets it again, as in Flamingock's own stores. */
    @Override
    public LockAcquisition extendLock(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException {
        return granted("extend", key, owner, leaseMillis, lease -> {
            try {
                return locks.renew(key.toString(), owner.toString(), lease, lease);
            } catch (Leasewarden.LockException e) {
                if (e.code.equals("expired")) {
                    return locks.acquire(key.toString(), owner.toString(), lease);
                }
                throw e;
            }
        });
    }

    @Override
    public LockAcquisition getLockInfo(LockKey key) {
        try {
            var lock = locks.read(key.toString());
            var holder = Leasewarden.text(lock, "holder");
            if (holder == null) {
                return null;
            }
            var left = Duration.between(Instant.now(), Instant.parse(Leasewarden.text(lock, "expires_at")));
            return new LockAcquisition(RunnerId.fromString(holder), Math.max(0, left.toMillis()));
        } catch (IOException e) {
            throw failed("read", key, e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw failed("read", key, e);
        }
    }

    /** Throws no exception. If the server does not respond, the lock expires by itself. */
    @Override
    public void releaseLock(LockKey key, RunnerId owner) {
        try {
            locks.release(key.toString(), owner.toString());
        } catch (IOException e) {
            LOG.log(System.Logger.Level.WARNING, "cannot release " + key + ". It will expire", e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private interface Request {
        Leasewarden.Grant send(Duration lease) throws IOException, InterruptedException;
    }

    private static LockAcquisition granted(String what, LockKey key, RunnerId owner, long leaseMillis, Request request) {
        try {
            request.send(Duration.ofMillis(leaseMillis));
            return new LockAcquisition(owner, leaseMillis);
        } catch (IOException e) {
            throw failed(what, key, e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw failed(what, key, e);
        }
    }

    private static LockServiceException failed(String what, LockKey key, Exception cause) {
        return new LockServiceException(what + " " + key, key.toString(), String.valueOf(cause.getMessage()));
    }
}
