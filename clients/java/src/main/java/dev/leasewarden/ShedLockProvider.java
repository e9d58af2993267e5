package dev.leasewarden;

import java.io.IOException;
import java.net.ConnectException;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.function.Predicate;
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
 * <p>If the server is unreachable when a task ends, the release is retried until {@code lockAtMostFor} is over. That blocks the task's
 * thread for up to 15 seconds, and then goes on in the background. An extension, as by {@code KeepAliveLockProvider}, is retried for up
 * to a minute.
 *
 * <pre>
 * &#64;Bean LockProvider lockProvider() { return new ShedLockProvider(new Leasewarden()); }
 * </pre>
 */
public final class ShedLockProvider implements ExtensibleLockProvider {
    private static final Log LOG = new Log(ShedLockProvider.class);
    private static final Duration SHORTEST_TRY = Duration.ofSeconds(5);

    private final Leasewarden locks;

    public ShedLockProvider(Leasewarden locks) {
        this.locks = locks;
    }

    /**
     * Is empty if the lock is held. Throws a {@link LockException} if the server cannot tell. While its store is silent, this tries for half
     * of {@code lockAtLeastFor}, and at most a minute. A later try could repeat the run of another replica.
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration task) {
        // ShedLock reads a plain number as milliseconds.
        LeadOptions.checkedTtl("lockAtMostFor of " + Json.quote(task.getName()), task.getLockAtMostFor());
        LeadOptions.atLeast("lockAtLeastFor of " + Json.quote(task.getName()), task.getLockAtLeastFor(), 100);
        // A name for each attempt, so that the threads of one process exclude each other too.
        var lock = new Lock(task, Utils.getHostname() + "_" + UUID.randomUUID());
        var end = earlier(task.getLockAtLeastUntil().minus(task.getLockAtLeastFor().dividedBy(2)), in(Duration.ofMinutes(1)));
        Request begin = limit -> locks.beginJob(task.getName(), lock.instance, task.getLockAtMostFor());
        try {
            return lock.hold(() -> lock.retry("lock", begin, end, e -> !isOfSilentStore(e)));
        } catch (LockException e) {
            // Perhaps only the answer was lost. Then the task would run nowhere until the lock expires.
            if (!(e.getCause() instanceof ConnectException || isFinal(e.getCause()))) {
                // In an outage, each attempt gets here, so each must give up soon.
                lock.free(limit -> locks.release(task.getName(), lock.instance, limit), Duration.ofSeconds(2), in(Duration.ofMinutes(1)));
            }
            throw e;
        }
    }

    private interface Call {
        void run() throws IOException, InterruptedException;
    }

    private interface Request {
        void send(Duration limit) throws IOException, InterruptedException;
    }

    private final class Lock extends AbstractSimpleLock {
        private final String instance;
        private final String name;

        Lock(LockConfiguration task, String instance) {
            super(task);
            this.instance = instance;
            name = task.getName();
        }

        @Override
        protected void doUnlock() {
            Request end = limit -> locks.endJob(name, instance, Math.max(0, until(lockConfiguration.getLockAtLeastUntil()).toMillis()), limit);
            free(end, Duration.ofSeconds(10), lockConfiguration.getLockAtMostUntil());
        }

        /** Tries for a while, because ShedLock's KeepAliveLockProvider never extends a lock again after an exception. */
        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration task) {
            Request renewal = limit -> locks.renew(name, instance, task.getLockAtMostFor(), limit);
            var end = earlier(lockConfiguration.getLockAtMostUntil(), in(Duration.ofMinutes(1)));
            try {
                return new Lock(task, instance).hold(() -> retry("extend", renewal, end));
            } catch (LockException e) {
                LOG.warn("gave up extending " + name + ". Its task may run twice after lockAtMostFor: " + e.getCause());
                throw e;
            }
        }

        Optional<SimpleLock> hold(Call call) {
            try {
                call.run();
                return Optional.of(this);
            } catch (IOException e) {
                if (e instanceof Leasewarden.LockException refusal && refusal.status == 409) {
                    return Optional.empty();
                }
                var advice = e instanceof Leasewarden.LockException ? "" : ". Is `leasewarden serve` running?";
                throw new LockException("cannot lock " + name + " through " + locks.server.url + advice, e);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                throw new LockException("cannot lock " + name, e);
            }
        }

        /** Tries in this thread for {@code patience}, because the process may exit next, and then in the background. */
        void free(Request request, Duration patience, Instant end) {
            // A task that was interrupted must release its lock too.
            var isInterrupted = Thread.interrupted();
            try {
                retry("release", request, earlier(in(patience), end));
            } catch (IOException | InterruptedException e) {
                isInterrupted |= e instanceof InterruptedException;
                if (isFinal(e)) {
                    LOG.warn("cannot release " + name + ": " + e);
                } else {
                    Leasewarden.startDaemon(() -> freeInBackground(request, end));
                }
            }
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }

        private void freeInBackground(Request request, Instant end) {
            try {
                retry("release", request, end);
            } catch (IOException | InterruptedException e) {
                LOG.warn("gave up releasing " + name + ". It expires after lockAtMostFor: " + e);
            }
        }

        private void retry(String action, Request request, Instant end) throws IOException, InterruptedException {
            retry(action, request, end, ShedLockProvider::isFinal);
        }

        /** Tries at least once, and throws the last error. */
        void retry(String action, Request request, Instant end, Predicate<IOException> isFinal) throws IOException, InterruptedException {
            for (var isFirst = true; ; isFirst = false) {
                try {
                    var left = until(earlier(in(Leasewarden.TIMEOUT), end));
                    request.send(left.compareTo(SHORTEST_TRY) > 0 ? left : SHORTEST_TRY);
                    return;
                } catch (IOException e) {
                    if (isFinal.test(e) || until(end).isNegative()) {
                        throw e;
                    }
                    if (isFirst) {
                        LOG.warn("cannot " + action + " " + name + ": " + e + ". Trying again");
                    }
                }
                Thread.sleep(500);
            }
        }
    }

    /** A wrong request, or a lock that is no longer ours. */
    private static boolean isFinal(Throwable error) {
        return error instanceof Leasewarden.LockException refusal && Set.of(400, 404, 409).contains(refusal.status);
    }

    private static boolean isOfSilentStore(IOException error) {
        return error instanceof Leasewarden.LockException refusal && refusal.status == 503 && refusal.code.equals("unknown");
    }

    private static Instant in(Duration time) {
        return ClockProvider.now().plus(time);
    }

    private static Duration until(Instant end) {
        return Duration.between(ClockProvider.now(), end);
    }

    private static Instant earlier(Instant one, Instant other) {
        return one.isBefore(other) ? one : other;
    }
}
