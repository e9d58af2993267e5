package dev.leasewarden;

import dev.leasewarden.Leasewarden.Leadership;
import dev.leasewarden.Leasewarden.LockException;
import dev.leasewarden.Leasewarden.WorkWithResult;
import java.io.IOException;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/** Decides whether {@code withLock} may return the work's result. The wait, the renewals and the release are those of {@code lead}. */
final class PlainLock {
    private static final Log LOG = new Log(Leasewarden.class);
    /** A longer wait is logged. */
    private static final long QUIET_WAIT_MILLIS = 2000;

    private PlainLock() {}

    static <T, E extends Exception> T run(Leasewarden client, String name, LeadOptions options, WorkWithResult<T, E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        if (options.hasMinHold()) {
            throw new IllegalArgumentException("a plain lock is released when its work ends. Leave out minHold, or use runJob");
        }
        var result = new AtomicReference<T>();
        var leadership = acquire(client, name, options);
        leadership.perform(held -> result.set(work.run(held)));
        if (leadership.reports.isFinished()) {
            return result.get();
        }
        throw new LockException(409, "interrupted",
                "the lock " + Json.quote(name) + " " + interruption(leadership) + ", so its work may be unfinished. Run it again");
    }

    private static Leadership acquire(Leasewarden client, String name, LeadOptions options) throws IOException, InterruptedException {
        var notice = new CompletableFuture<Void>().completeOnTimeout(null, QUIET_WAIT_MILLIS, TimeUnit.MILLISECONDS);
        notice.thenRun(() -> LOG.warn("waiting for the lock " + Json.quote(name)));
        try {
            return client.leadAs(Kind.LOCK, name, options);
        } finally {
            notice.cancel(false);
        }
    }

    private static String interruption(Leadership leadership) {
        if (leadership.wasLost) {
            return "was lost";
        }
        if (leadership.reports.hasFailed()) {
            return "was released after a failure";
        }
        return leadership.reports.isStopped() ? "was released after a request to stop" : "was closed early";
    }
}
