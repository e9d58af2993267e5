package dev.leasewarden;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.ConnectException;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.Set;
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
            LeadOptions.checked("lockAtLeastFor of " + Json.quote(task.getName()), task.getLockAtLeastFor(), 100);
            return lock.hold(() -> locks.beginJob(task.getName(), lock.instance, task.getLockAtMostFor()));
        } catch (LockException e) {
            // Perhaps only the answer was lost. Then the task would run nowhere until the lock expires.
            if (!(e.getCause() instanceof ConnectException || isFinal(e.getCause()))) {
                // In an outage, each attempt gets here, so each must give up soon.
                lock.free(() -> locks.release(task.getName(), lock.instance), Duration.ZERO, ClockProvider.now().plusSeconds(60));
            }
            throw e;
        }
    }

    private interface Request {
        void send() throws IOException, InterruptedException;
    }

    private final class Lock extends AbstractSimpleLock {
        private final String instance;
        private boolean hasWarned;

        Lock(LockConfiguration task, String instance) {
            super(task);
            this.instance = instance;
        }

        @Override
        protected void doUnlock() {
            free(() -> {
                var hold = Duration.between(ClockProvider.now(), lockConfiguration.getLockAtLeastUntil());
                locks.endJob(lockConfiguration.getName(), instance, Math.max(0, hold.toMillis()));
            }, Duration.ofSeconds(10), lockConfiguration.getLockAtMostUntil());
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

        /** Tries in this thread for {@code patience}, because the process may exit next, and then in the background. */
        void free(Request request, Duration patience, Instant until) {
            var handOver = ClockProvider.now().plus(patience);
            // A task that was interrupted must release its lock too.
            var isInterrupted = Thread.interrupted();
            var isDone = false;
            try {
                isDone = retry(request, handOver.isBefore(until) ? handOver : until);
            } catch (InterruptedException e) {
                isInterrupted = true;
            }
            if (!isDone) {
                Leasewarden.startDaemon(() -> freeLater(request, until));
            }
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }

        private void freeLater(Request request, Instant until) {
            try {
                if (!retry(request, until)) {
                    LOG.log(Level.WARNING, "gave up releasing " + lockConfiguration.getName() + ". It expires after lockAtMostFor");
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }

        /** Returns false if a later try may still succeed. */
        private boolean retry(Request request, Instant until) throws InterruptedException {
            while (true) {
                try {
                    request.send();
                    return true;
                } catch (IOException e) {
                    var text = "cannot release " + lockConfiguration.getName() + ": " + e;
                    if (isFinal(e)) {
                        LOG.log(Level.WARNING, text);
                        return true;
                    }
                    if (!hasWarned) {
                        hasWarned = true;
                        LOG.log(Level.WARNING, text + ". Trying again");
                    }
                }
                if (!ClockProvider.now().isBefore(until)) {
                    return false;
                }
                Thread.sleep(500);
            }
        }
    }

    /** A wrong request, or a lock that is no longer ours. */
    private static boolean isFinal(Throwable error) {
        return error instanceof Leasewarden.LockException refusal && Set.of(400, 404, 409).contains(refusal.status);
    }
}
