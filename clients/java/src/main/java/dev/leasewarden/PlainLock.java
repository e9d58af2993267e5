package dev.leasewarden;

import dev.leasewarden.Leasewarden.Leadership;
import dev.leasewarden.Leasewarden.LockException;
import dev.leasewarden.Leasewarden.WorkWithResult;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;

/** Decides whether {@code withLock} may wait, and may return the work's result. The wait, renewals and release are those of {@code lead}. */
final class PlainLock {
    private static final Log LOG = new Log(Leasewarden.class);
    /** A longer wait is logged. */
    private static final Duration QUIET_WAIT = Duration.ofSeconds(2);
    /** Shared by all clients, because nested code may have its own. */
    private static final Map<Hold, Leadership> HOLDS = new ConcurrentHashMap<>();

    private record Hold(Thread thread, String server, String name) {}

    private PlainLock() {}

    static <T, E extends Exception> T run(Leasewarden client, String name, LeadOptions options, WorkWithResult<T, E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        if (options.hasMinHold()) {
            throw new IllegalArgumentException("a plain lock is released when its work ends. Leave out minHold, or use runJob");
        }
        var hold = new Hold(Thread.currentThread(), client.server.normalUrl, name);
        refuseNesting(hold);
        var result = new AtomicReference<T>();
        var leadership = acquire(client, name, options);
        HOLDS.put(hold, leadership);
        try {
            leadership.perform(held -> {
                result.set(work.run(held));
                Results.complete(name, result.get(), held, options.ttl);
            });
        } finally {
            HOLDS.remove(hold);
        }
        if (leadership.reports.isFinished()) {
            return result.get();
        }
        throw new LockException(409, "interrupted",
                "the lock " + Json.quote(name) + " " + interruption(leadership) + ", so its work may be unfinished. Check that before you repeat it");
    }

    /** The thread would wait forever, and so would all other replicas. The code is "held", as at the end of a limited wait. */
    private static void refuseNesting(Hold hold) throws LockException {
        var outer = HOLDS.get(hold);
        if (outer != null && !outer.remaining().isZero()) {
            throw new LockException(409, "held",
                    "this thread already holds the lock " + Json.quote(hold.name()) + ", which is not reentrant. Take it only in the outer code");
        }
    }

    private static Leadership acquire(Leasewarden client, String name, LeadOptions options) throws IOException, InterruptedException {
        var notice = LOG.warnAfter(QUIET_WAIT, "waiting for the lock " + Json.quote(name));
        try {
            return client.leadAs(Kind.LOCK, name, options);
        } finally {
            notice.cancel();
        }
    }

    private static String interruption(Leadership leadership) {
        if (leadership.wasLost) {
            return "was lost";
        }
        if (leadership.reports.hasFailed()) {
            return "was released after a failure";
        }
        return leadership.wasStopped ? "was released after a request to stop" : "was closed early";
    }
}
