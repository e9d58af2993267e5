package dev.leasewarden;

import java.io.IOException;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Tells the server that the work of one leadership shows progress, and how it has ended. A report that fails never disturbs the work. */
final class Reports {
    static final String HEADER = "Leasewarden-Reports";

    private static final Log LOG = new Log(Leasewarden.class);
    private static final long DEADLINE_MS = 2000;
    /** The server keeps 256 bytes. It would refuse a large body, and the outcome with it. */
    private static final int MESSAGE_MAX = 300;

    private final Server server;
    private final String stream;
    private final Semaphore newProgress = new Semaphore(0);
    private final CountDownLatch ended = new CountDownLatch(1);
    /** Null during the wait. Then nothing is sent. */
    private volatile String instance;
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
        send("progress", "", Math.min(DEADLINE_MS, remaining.toMillis() / 4));
        if (line.contains("\"progress_ms\":")) {
            Leasewarden.startDaemon(() -> relay(Json.number(line, "progress_ms")));
        }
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
    synchronized void end() {
        if (instance != null && ended.getCount() > 0) {
            ended.countDown();
            newProgress.release();
            var fields = failure == null ? Json.quote(outcome) : "\"failed\",\"message\":" + Json.quote(failure);
            send("outcome", ",\"outcome\":" + fields, DEADLINE_MS);
        }
    }

    /** New progress goes out at once after a pause. A fixed beat would be too late for work with long steps. */
    private void relay(long pauseMillis) {
        try {
            while (!ended.await(pauseMillis, TimeUnit.MILLISECONDS)) {
                newProgress.acquire();
                newProgress.drainPermits();
                var age = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - progressAt);
                if (ended.getCount() > 0 && !send("progress", ",\"age_ms\":" + Math.max(0, age), DEADLINE_MS)) {
                    newProgress.release();
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns false if another try may succeed. It ignores interrupts, because interrupted work has an outcome too. */
    private boolean send(String action, String fields, long limitMillis) {
        Object problem;
        var isInterrupted = Thread.interrupted();
        try {
            var request = server.request(stream, "/" + action, "{\"instance\":" + Json.quote(instance) + fields + "}");
            var reply = server.http.sendAsync(request.timeout(Duration.ofMillis(DEADLINE_MS)).build(), BodyHandlers.ofString())
                    .orTimeout(limitMillis, TimeUnit.MILLISECONDS)
                    .join();
            // With 409, the leadership is over.
            if (reply.statusCode() < 300 || reply.statusCode() == 409) {
                return true;
            }
            problem = "status " + reply.statusCode();
        } catch (IOException | CompletionException e) {
            problem = e;
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
        LOG.warn("cannot report the " + action + " of " + Json.quote(stream) + ": " + problem);
        return false;
    }
}
