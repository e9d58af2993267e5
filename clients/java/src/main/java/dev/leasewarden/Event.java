package dev.leasewarden;

import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * Something that happens once. Each caller gets a future of its own, because whoever has a future can complete or cancel it.
 *
 * <p>A loop may ask for millions of them, so {@code CompletableFuture.copy} would leak. Weak references alone would lose the callbacks of a
 * future that its caller has dropped. So a future is held strongly while it has dependents, or may be about to get some.
 */
final class Event {
    private static final int RECENT = 16;
    private static final int FIRST_SWEEP = 1024;

    private record Use(Thread thread, Copy future) {}

    /** The newest comes first. */
    private final Deque<Use> uses = new ArrayDeque<>();
    private final Set<Copy> idle = Collections.newSetFromMap(new WeakHashMap<>());
    private int nextSweep = FIRST_SWEEP;
    private volatile boolean hasHappened;

    /** The JDK calls one of these methods before it adds a dependent. {@code anyOf} and {@code allOf} tie the future to their other ones. */
    private final class Copy extends CompletableFuture<Void> {
        @Override
        public <U> CompletableFuture<U> newIncompleteFuture() {
            hold(this);
            return new CompletableFuture<>();
        }

        @Override
        public CompletableFuture<Void> toCompletableFuture() {
            hold(this);
            return this;
        }
    }

    boolean hasHappened() {
        return hasHappened;
    }

    CompletableFuture<Void> future() {
        var future = new Copy();
        if (!hold(future)) {
            future.complete(null);
        }
        return future;
    }

    /** Completes all futures, and lets {@code callbacks} run their dependents. Returns false if it had already happened. */
    boolean happen(Executor callbacks) {
        var futures = new HashSet<Copy>();
        synchronized (this) {
            if (hasHappened) {
                return false;
            }
            hasHappened = true;
            futures.addAll(idle);
            uses.forEach(use -> futures.add(use.future()));
            idle.clear();
            uses.clear();
        }
        futures.removeIf(future -> future.getNumberOfDependents() == 0 && future.complete(null));
        futures.forEach(future -> callbacks.execute(() -> future.complete(null)));
        return true;
    }

    /** Like {@link #happen}, but the caller's thread completes no future. Without a future, this needs no other thread either. */
    synchronized void happenIn(Executor threads) {
        if (uses.isEmpty() && idle.isEmpty()) {
            hasHappened = true;
        } else {
            threads.execute(() -> happen(threads));
        }
    }

    /** Returns false if it is too late for that. */
    private synchronized boolean hold(Copy future) {
        if (hasHappened) {
            return false;
        }
        uses.addFirst(new Use(Thread.currentThread(), future));
        if (uses.size() >= nextSweep) {
            sweep();
        }
        return true;
    }

    private void sweep() {
        var counts = new HashMap<Thread, Integer>();
        var kept = new HashSet<Copy>();
        for (var left = uses.size(); left > 0; left--) {
            var use = uses.removeFirst();
            if (use.future().isDone() || kept.contains(use.future())) {
                continue;
            }
            // By thread, so that the loop of one cannot push out a future that another has just got.
            var isRecent = use.thread().isAlive() && counts.merge(use.thread(), 1, Integer::sum) <= RECENT;
            if (isRecent || use.future().getNumberOfDependents() > 0) {
                kept.add(use.future());
                uses.addLast(use);
            } else {
                idle.add(use.future());
            }
        }
        nextSweep = Math.max(FIRST_SWEEP, 2 * uses.size());
    }
}
