package dev.leasewarden;

import dev.leasewarden.Leasewarden.Leadership;
import dev.leasewarden.Leasewarden.Work;
import java.time.Duration;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;

/** Decides whether and when {@code leadUntilShutdown} competes again, and logs why. */
final class Turns {
    static final long PAUSE_MILLIS = 1000;
    private static final long LONGEST_PAUSE_MILLIS = 60_000;
    /** A service that returns sooner has probably only started its work. */
    private static final Duration AT_ONCE = Duration.ofSeconds(1);
    private static final String KEEP_WORKING =
            "If it has started a scheduler, a thread or an async task, wait for leadership.stopping(), and stop that before you return. "
            + "If it handles one batch, repeat that while leadership.isValid(). For a scheduled job, use runJob";
    private static final Log LOG = new Log(Leasewarden.class);

    /** How work has ended that has not thrown. */
    enum Ending { RETURNED, FAILED, STOPPED }

    private final String name;
    private final LeadOptions options;
    /** Null until the work of this turn begins. */
    private Long begun;
    private boolean hasRun;
    private boolean isRefused;
    private long backoff;
    private long pause;

    Turns(String stream, LeadOptions options) {
        name = Json.quote(stream);
        this.options = options;
    }

    /** Refuses only the first turn. Other work may be right to return, such as a consumer whose broker has disconnected. */
    <E extends Exception> void run(Work<E> work, Leadership leadership) throws E {
        var isFirst = !hasRun;
        hasRun = true;
        begun = System.nanoTime();
        work.run(leadership);
        if (isFirst && !options.hasMinHold() && System.nanoTime() - begun < AT_ONCE.toNanos() && leadership.isUnquestioned()) {
            isRefused = true;
            throw new IllegalStateException("the work of " + name + " has returned at once, which releases the lock. " + KEEP_WORKING);
        }
    }

    void end(Ending ending) {
        if (ending == Ending.FAILED) {
            pause = options.restart ? backOff() : PAUSE_MILLIS;
            return;
        }
        backoff = 0;
        if (ending == Ending.RETURNED) {
            pause = PAUSE_MILLIS; // work that returns at once must not flood the store
            if (!options.hasMinHold()) {
                LeadOptions.warnOnce("the work of " + name + " has returned while this process leads, so each replica will run it in turn. "
                        + KEEP_WORKING);
            }
        }
    }

    /** Logs the error in either case, because an executor would keep it to itself. */
    boolean survives(Throwable error, boolean isShutDown) {
        var event = begun == null ? "cannot lead " + name : "the work of " + name + " has failed";
        var isMistake = isRefused || begun == null && error instanceof Leasewarden.LockException refusal && refusal.status == 400;
        // Work often wraps its interrupt. The exceptions of a future wrap that of another thread.
        var isOfFuture = error instanceof ExecutionException || error instanceof CompletionException;
        var isInterrupt = error.getCause() instanceof InterruptedException && !isOfFuture;
        var isFatal = error instanceof VirtualMachineError && !(error instanceof StackOverflowError);
        if (options.restart && !isMistake && !isInterrupt && !isFatal) {
            pause = backOff();
            LOG.error(event + (isShutDown ? " during the shutdown" : ". Competing again in " + pause + " ms at the earliest"), error);
            return true;
        }
        var advice = begun == null || options.restart || isMistake ? "" : ". To compete again after a failure, use LeadOptions.restart";
        LOG.error(event + ", so this process no longer competes" + advice, error);
        return false;
    }

    /** Ends this turn, and returns the milliseconds until the next one. */
    long rest() {
        var millis = pause;
        pause = 0;
        begun = null;
        return millis;
    }

    private long backOff() {
        if (begun != null && System.nanoTime() - begun >= options.ttl.toNanos()) {
            backoff = 0;
        }
        backoff = Math.clamp(backoff * 2, PAUSE_MILLIS, LONGEST_PAUSE_MILLIS);
        // So that replicas that fail together do not retry together.
        return ThreadLocalRandom.current().nextLong(backoff / 2, backoff + 1);
    }
}
