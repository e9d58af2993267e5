package dev.leasewarden;

import dev.leasewarden.Leasewarden.LockException;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Tells the server that the work of one leadership shows progress, and how it has ended. A report that fails never disturbs the work. */
final class Reports {
    static final String HEADER = "Leasewarden-Reports";
    static final long DEADLINE_MS = 2000;

    private static final Log LOG = new Log(Leasewarden.class);
    /** The server keeps 256 bytes. It would refuse a large body, and the outcome with it. */
    private static final int MESSAGE_MAX = 300;

    private final Server server;
    private final String stream;
    private final Semaphore newProgress = new Semaphore(0);
    private final CountDownLatch ended = new CountDownLatch(1);
    /** Null during the wait. Then nothing is sent. */
    private volatile String instance;
    /** Whether the server counts the work as begun from the grant, and releases the lock with the outcome. */
    private volatile boolean isSession;
    private volatile DelayedThread relay;
    private volatile long progressAt;
    private String outcome;
    private String failure;

    Reports(Server server, String stream) {
        this.server = server;
        this.stream = stream;
    }

    /** From now on, the server takes a close without an outcome for a crash. {@code line} is the first one that grants the lock. */
    void begin(String line, Duration remaining) {
        instance = Json.text(line, "instance");
        isSession = line.contains("\"session\":true");
        if (!isSession) {
            send("progress", "", deadlineIn(Math.min(DEADLINE_MS, remaining.toMillis() / 4)));
        }
        if (line.contains("\"progress_ms\":")) {
            var pauseMillis = Json.number(line, "progress_ms");
            relay = new DelayedThread(Duration.ofMillis(pauseMillis), () -> relay(pauseMillis));
        }
    }

    boolean hasBegun() {
        return instance != null;
    }

    void progress() {
        progressAt = System.nanoTime();
        if (newProgress.availablePermits() == 0) {
            newProgress.release();
        }
    }

    synchronized void fail(String message) {
        if (failure == null) {
            failure = message.substring(0, Math.min(message.length(), MESSAGE_MAX));
        }
    }

    synchronized boolean hasFailed() {
        return failure != null;
    }

    synchronized boolean isFinished() {
        return failure == null && "finished".equals(outcome);
    }

    synchronized boolean isSettled() {
        return outcome != null;
    }

    /** Sets the outcome. A failure comes first. */
    synchronized void settle(String outcome) {
        this.outcome = outcome;
    }

    /** Sends the outcome once. A second caller waits for that, so that it does not close the connection too early. */
    synchronized void end(Lines lead) {
        if (instance != null && ended.getCount() > 0) {
            ended.countDown();
            newProgress.release();
            if (relay != null) {
                relay.cancel();
            }
            var fields = failure == null ? Json.quote(outcome) : "\"failed\",\"message\":" + Json.quote(failure);
            var deadline = deadlineIn(DEADLINE_MS);
            if (send("outcome", ",\"outcome\":" + fields, deadline) == 204 && isSession) {
                lead.finish(deadline);
            }
        }
    }

    /** Gives up a session that waits. Its grant may be on the way, and the server would then take the close for a crash. */
    void withdraw(String session) {
        try {
            post("outcome", session, ",\"outcome\":\"stopped\"", deadlineIn(DEADLINE_MS));
        } catch (IOException _) {
            // No work has begun, and the close ends the wait in any case.
        }
    }

    /** New progress goes out at once after a pause. A fixed beat would be too late for work with long steps. */
    private void relay(long pauseMillis) {
        try {
            do {
                newProgress.acquire();
                newProgress.drainPermits();
                var age = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - progressAt);
                if (ended.getCount() > 0 && send("progress", ",\"age_ms\":" + Math.max(0, age), deadlineIn(DEADLINE_MS)) == 0) {
                    newProgress.release();
                }
            } while (!ended.await(pauseMillis, TimeUnit.MILLISECONDS));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns the status code, or 0 if another try may succeed. */
    private int send(String action, String fields, long deadline) {
        try {
            return post(action, instance, fields, deadline);
        } catch (IOException e) {
            LOG.warn("cannot report the " + action + " of " + Json.quote(stream) + ": " + (e instanceof LockException ? e.getMessage() : e));
            return 0;
        }
    }

    /** After an early deadline, the request still goes on for {@link #DEADLINE_MS}. */
    private int post(String action, String name, String fields, long deadline) throws IOException {
        var request = server.request(stream, "/" + action, "{\"instance\":" + Json.quote(name) + fields + "}");
        for (var isFirst = true; ; isFirst = false) {
            var reply = server.open(request.timeout(Duration.ofMillis(DEADLINE_MS)));
            try {
                var status = reply.awaitStatus(deadline);
                reply.finish(deadline);
                // With 409, the leadership is over.
                if (status < 300 || status == 409) {
                    return status;
                }
                throw new LockException(status, "unknown", "status " + status);
            } catch (IOException e) {
                if (!isFirst || !server.reconnectsAfter(e, reply.http)) {
                    throw e;
                }
            }
        }
    }

    static long deadlineIn(long millis) {
        return System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(millis);
    }
}
