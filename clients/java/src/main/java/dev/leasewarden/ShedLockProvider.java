package dev.leasewarden;

import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.UUID;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.support.Utils;

/**
 * ShedLock's locks, through {@code leasewarden serve}. A lock's name is the stream, and {@code lockAtMostFor} is the TTL. ShedLock
 * does not say whether a task has failed, so each task that ends in time is reported as finished.
 *
 * <pre>
 * &#64;Bean LockProvider lockProvider() { return new ShedLockProvider(new Leasewarden()); }
 * </pre>
 */
public final class ShedLockProvider implements ExtensibleLockProvider {
    private static final System.Logger LOG = System.getLogger(ShedLockProvider.class.getName());

    private final Leasewarden locks;

    public ShedLockProvider(Leasewarden locks) {
        this.locks = locks;
    }

    /** Is empty if the lock is held. Throws a {@link LockException} if the server cannot tell. */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration task) {
        // A name for each attempt, so that the threads of one process exclude each other too.
        var lock = new Lock(task, Utils.getHostname() + "_" + UUID.randomUUID());
        try {
            return lock.hold(() -> locks.beginJob(task.getName(), lock.instance, task.getLockAtMostFor()));
        } catch (LockException e) {
            // Perhaps only the answer was lost. Then the task would run nowhere until the lock expires.
            lock.free(() -> locks.release(task.getName(), lock.instance));
            throw e;
        }
    }

    private interface Request {
        void send() throws IOException, InterruptedException;
    }

    private final class Lock extends AbstractSimpleLock {
        private final String instance;

        Lock(LockConfiguration task, String instance) {
            super(task);
            this.instance = instance;
        }

        @Override
        protected void doUnlock() {
            var hold = Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil());
            free(() -> locks.endJob(lockConfiguration.getName(), instance, Math.max(0, hold.toMillis())));
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration task) {
            return new Lock(task, instance).hold(() -> locks.renew(task.getName(), instance, task.getLockAtMostFor(), Leasewarden.TIMEOUT));
        }

        Optional<SimpleLock> hold(Request request) {
            try {
                request.send();
                return Optional.of(this);
            } catch (IOException e) {
                if (e instanceof Leasewarden.LockException refusal && refusal.status == 409) {
                    return Optional.empty();
                }
                throw new LockException("cannot lock " + lockConfiguration.getName(), e);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                throw new LockException("cannot lock " + lockConfiguration.getName(), e);
            }
        }

        void free(Request request) {
            var name = lockConfiguration.getName();
            // A task that was interrupted must release its lock too.
            var isInterrupted = Thread.interrupted();
            try {
                request.send();
            } catch (IOException e) {
                LOG.log(System.Logger.Level.WARNING, "cannot release " + name + ". It will expire: " + e);
            } catch (InterruptedException e) {
                isInterrupted = true;
            }
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
