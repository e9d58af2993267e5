package dev.leasewarden;

import io.flamingock.internal.core.external.store.CommunityAuditStore;
import io.flamingock.internal.core.external.store.lock.LockAcquisition;
import io.flamingock.internal.core.external.store.lock.LockKey;
import io.flamingock.internal.core.external.store.lock.LockServiceException;
import io.flamingock.internal.core.external.store.lock.community.CommunityLockService;
import io.flamingock.internal.util.id.RunnerId;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;

/**
 * Flamingock's locks, through {@code leasewarden serve}.
 *
 * <pre>
 * builder.setAuditStore(new FlamingockLocks(client, "shop").wrap(auditStore));
 * </pre>
 */
public final class FlamingockLocks implements CommunityLockService {
    private static final System.Logger LOG = System.getLogger(FlamingockLocks.class.getName());

    private final Leasewarden locks;
    private final String prefix;

    /** Uses the lock {@code APP/DEFAULT_KEY}. A new name is a new lock, so change it in a rollout with no pending migration. */
    public FlamingockLocks(Leasewarden locks, String app) {
        if (Objects.requireNonNull(app, "app").isBlank()) {
            throw new IllegalArgumentException("the app's name is empty. Pass a name that all its replicas share");
        }
        this.locks = locks;
        prefix = app + "/";
    }

    /** Returns an audit store that uses these locks, and leaves everything else to {@code store}. */
    public CommunityAuditStore wrap(CommunityAuditStore store) {
        Objects.requireNonNull(store, "store");
        // A proxy, because Flamingock's stores have private constructors, and their methods differ between versions.
        InvocationHandler handler = (proxy, method, arguments) -> {
            try {
                return switch (method.getName()) {
                    case "getLockService" -> this;
                    case "equals" -> proxy == arguments[0];
                    default -> method.invoke(store, arguments);
                };
            } catch (InvocationTargetException e) {
                throw e.getCause();
            }
        };
        var type = CommunityAuditStore.class;
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
    }

    @Override
    public LockAcquisition upsert(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException {
        return granted("acquire", key, owner, leaseMillis, lease -> locks.acquire(name(key), owner.toString(), lease));
    }

    /** If the lock has expired, but no other instance has taken it, the owner gets it again, as in Flamingock's own stores. */
    @Override
    public LockAcquisition extendLock(LockKey key, RunnerId owner, long leaseMillis) throws LockServiceException {
        return granted("extend", key, owner, leaseMillis, lease -> {
            try {
                return locks.renew(name(key), owner.toString(), lease, lease);
            } catch (Leasewarden.LockException e) {
                if (e.code.equals("expired")) {
                    return locks.acquire(name(key), owner.toString(), lease);
                }
                throw e;
            }
        });
    }

    @Override
    public LockAcquisition getLockInfo(LockKey key) {
        try {
            var lock = locks.read(name(key));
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

    /** The name of {@link #getLockInfo} in Flamingock 1.2.1. */
    @Override
    public LockAcquisition getLock(LockKey key) {
        return getLockInfo(key);
    }

    /** Throws no exception. If the server does not respond, the lock expires by itself. */
    @Override
    public void releaseLock(LockKey key, RunnerId owner) {
        try {
            locks.release(name(key), owner.toString());
        } catch (IOException e) {
            LOG.log(System.Logger.Level.WARNING, "cannot release " + name(key) + ". It will expire", e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private String name(LockKey key) {
        return prefix + key;
    }

    private interface Request {
        Leasewarden.Grant send(Duration lease) throws IOException, InterruptedException;
    }

    private LockAcquisition granted(String what, LockKey key, RunnerId owner, long leaseMillis, Request request) {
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

    private LockServiceException failed(String what, LockKey key, Exception cause) {
        return new LockServiceException(what + " " + name(key), name(key), String.valueOf(cause.getMessage()));
    }
}
