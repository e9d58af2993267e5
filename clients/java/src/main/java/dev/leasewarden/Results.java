package dev.leasewarden;

import dev.leasewarden.Leasewarden.Leadership;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.BaseStream;
import java.util.stream.DoubleStream;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import java.util.stream.Stream;

/** Keeps a plain lock for work that goes on after its function has returned, or refuses a result that would run without the lock. */
final class Results {
    private static final Log LOG = new Log(Leasewarden.class);
    /** A plain {@link Future} has no callback, so the wait for it looks at the lock this often. */
    private static final long POLL_MILLIS = 100;
    /** The classes of streams that have only a source. A step such as {@code map} gives another class. */
    private static final Set<Class<?>> SOURCES =
            Set.of(Stream.empty().getClass(), IntStream.empty().getClass(), LongStream.empty().getClass(), DoubleStream.empty().getClass());

    private Results() {}

    /** Waits until all futures of the result are done or the lock is lost, and then throws the first error. */
    static void complete(String name, Object result, Leadership leadership, Duration ttl) {
        var lock = "the lock " + Json.quote(name);
        if (result instanceof BaseStream<?, ?>) {
            var text = lock + " cannot cover the Stream that its work returns. Collect it before you return";
            if (!SOURCES.contains(result.getClass())) {
                throw new IllegalStateException(text);
            }
            // The work may be done, as with `rows.stream()`.
            LeadOptions.warnOnce(text);
        }
        var items = itemsOf(result);
        if (Stream.of(items).anyMatch(Results::stillRuns)) {
            throw new IllegalStateException(lock + " cannot cover the process or thread that its work returns. Wait for it before you return");
        }
        var futures = futuresOf(items);
        if (futures.isEmpty()) {
            return;
        }
        Throwable error;
        var notice = LOG.warnAfter(ttl, lock + " is still held for the futures that its work has returned. It is released when they are done");
        try {
            error = firstError(futures, leadership);
        } finally {
            notice.cancel();
        }
        if (error instanceof Error fatal) {
            throw fatal;
        } else if (error != null) {
            throw error instanceof RuntimeException unchecked ? unchecked : new CompletionException(error);
        }
    }

    private static boolean stillRuns(Object item) {
        return item instanceof Process process && process.isAlive() || item instanceof Thread thread && thread.isAlive();
    }

    private static Queue<Future<?>> futuresOf(Object[] items) {
        var futures = new ArrayDeque<Future<?>>();
        for (var item : items) {
            // Some stages are no futures, and those of `completedStage` throw in `get`.
            if (item instanceof CompletionStage<?> stage) {
                var copy = new CompletableFuture<Void>();
                stage.whenComplete((value, error) -> {
                    if (error == null) {
                        copy.complete(null);
                    } else {
                        copy.completeExceptionally(error);
                    }
                });
                futures.add(copy);
            } else if (item instanceof Future<?> future) {
                futures.add(future);
            }
        }
        return futures;
    }

    private static Object[] itemsOf(Object result) {
        try {
            return switch (result) {
                case Collection<?> all -> all.toArray();
                case Map<?, ?> map -> Stream.concat(map.keySet().stream(), map.values().stream()).toArray();
                case Object[] array -> array;
                case null, default -> new Object[] {result};
            };
        } catch (RuntimeException e) {
            // Such a collection is data, such as a lazy one of JPA outside its session. The work has succeeded all the same.
            return new Object[0];
        }
    }

    /** Returns null if none has failed. An interrupt only asks the work to stop, because the futures would go on without the lock. */
    private static Throwable firstError(Queue<Future<?>> futures, Leadership leadership) {
        Throwable first = null;
        var isInterrupted = false;
        while (!futures.isEmpty() && !leadership.timeLeft().isZero()) {
            try {
                futures.element().get(POLL_MILLIS, TimeUnit.MILLISECONDS);
            } catch (ExecutionException | CancellationException e) {
                if (first == null) {
                    first = e instanceof ExecutionException && e.getCause() != null ? e.getCause() : e;
                }
            } catch (InterruptedException e) {
                isInterrupted = true;
                leadership.askToStop();
                continue;
            } catch (TimeoutException e) {
                continue;
            }
            futures.remove();
        }
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
        return first;
    }
}
