package dev.leasewarden;

import java.time.Duration;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/** A daemon thread that starts after a delay. Starting a thread costs as much as a request, and a short lock needs none. */
final class DelayedThread {
    /** It only starts threads, so nothing can hold it up. The user's callbacks can hold up the timer of CompletableFuture. */
    private static final ScheduledThreadPoolExecutor TIMER =
            new ScheduledThreadPoolExecutor(1, Thread.ofPlatform().name("leasewarden-timer").daemon().factory());

    static {
        TIMER.setRemoveOnCancelPolicy(true);
        TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
        TIMER.allowCoreThreadTimeOut(true);
    }

    private final AtomicBoolean isPending = new AtomicBoolean(true);
    private final Thread thread;
    private final Future<?> timer;

    DelayedThread(Duration delay, Runnable task) {
        // Created here, the thread inherits the caller's class loader and thread-local values.
        thread = Thread.ofPlatform().name("leasewarden").daemon().unstarted(task);
        timer = TIMER.schedule(this::start, delay.toNanos(), TimeUnit.NANOSECONDS);
    }

    /** Starts the thread now, unless it has started or is cancelled. */
    void start() {
        if (isPending.getAndSet(false)) {
            thread.start();
        }
    }

    /** A thread that has started goes on. */
    void cancel() {
        isPending.set(false);
        timer.cancel(false);
    }
}
