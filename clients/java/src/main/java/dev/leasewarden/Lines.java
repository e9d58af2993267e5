package dev.leasewarden;

import java.io.EOFException;
import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodySubscribers;
import java.net.http.HttpTimeoutException;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The lines of a reply. Reading them from an InputStream would have no time limit.
 *
 * <p>The subscriber's methods may run in the HttpClient's only thread, so they must neither block nor call the user's code.
 */
final class Lines implements Flow.Subscriber<String> {
    final HttpClient http;
    /** Lines, and then an IOException. This queue has no lock. */
    private final BlockingQueue<Object> queue = new LinkedTransferQueue<>();
    private final CompletableFuture<Flow.Subscription> body = new CompletableFuture<>();
    private final CompletableFuture<Void> end = new CompletableFuture<>();
    private final CompletableFuture<?> exchange;
    private volatile DelayedThread reader;
    private volatile int status;
    private volatile long asked = System.nanoTime();

    Lines(HttpClient http, HttpRequest request) {
        this.http = http;
        // The first request of a JVM can take seconds to leave. The server counts from the end of its body, so we count from the start.
        var json = request.bodyPublisher().orElseThrow();
        var timed = HttpRequest.BodyPublishers.fromPublisher(subscriber -> {
            asked = System.nanoTime();
            json.subscribe(subscriber);
        }, json.contentLength());
        exchange = http.sendAsync(HttpRequest.newBuilder(request, (name, value) -> true).POST(timed).build(), reply -> {
            status = reply.statusCode();
            return BodySubscribers.fromLineSubscriber(this);
        });
        exchange.whenComplete((reply, error) -> {
            if (error != null) {
                onError(error.getCause() == null ? error : error.getCause());
            }
        });
        // From then on, the subscriber gets each error. The HttpClient would complete the future with a task in the common pool.
        body.thenRun(() -> exchange.complete(null));
    }

    /** The earliest time at which the server may have sent a line with this {@code sent_ms}. We may read it much later. */
    long sentAt(long millis) {
        var sent = TimeUnit.MILLISECONDS.toNanos(millis);
        asked = Math.min(asked, System.nanoTime() - sent);
        return asked + sent;
    }

    /** The status code, once {@link #next} has returned. */
    int status() {
        return status;
    }

    /** Leaves the connection open, even if it throws. */
    String next(Duration limit) throws IOException, InterruptedException {
        var next = queue.poll(limit.toNanos(), TimeUnit.NANOSECONDS);
        if (next instanceof String line) {
            body.thenAccept(subscription -> subscription.request(1));
            return line;
        }
        throw next == null ? timeout() : (IOException) next;
    }

    /** Runs {@code task} in a new thread once {@link #next} has something for it, or after {@code limit}. */
    void readLater(Duration limit, Runnable task) {
        reader = new DelayedThread(limit, task);
        if (!queue.isEmpty()) {
            reader.start();
        }
    }

    void cancelReader() {
        if (reader != null) {
            reader.cancel();
        }
    }

    /** Ends the wait in {@link #next}, and leaves the connection open. */
    void wake() {
        add(new EOFException("the wait was given up"));
    }

    boolean hasEnded() {
        return end.isDone();
    }

    /** Waits for the status code, until {@link System#nanoTime} reaches {@code deadline}. */
    int awaitStatus(long deadline) throws IOException {
        await(body, deadline);
        return status;
    }

    /** Skips to the end of the reply, so that the HttpClient keeps the connection. At the deadline, this closes it instead. */
    void finish(long deadline) {
        body.thenAccept(subscription -> subscription.request(Long.MAX_VALUE));
        try {
            await(end, deadline);
        } catch (IOException _) {
            close();
        }
    }

    /** Closes the connection, unless the reply has ended. */
    void close() {
        if (!hasEnded()) {
            // Later, the exchange could close a connection that already carries another request.
            if (!body.isDone()) {
                exchange.cancel(true);
            }
            body.thenAccept(Flow.Subscription::cancel);
            onComplete();
        }
    }

    /** An interrupt does not end this wait, because interrupted work has an outcome too. */
    private static void await(CompletableFuture<?> future, long deadline) throws IOException {
        var isInterrupted = false;
        try {
            while (true) {
                try {
                    future.get(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
                    return;
                } catch (InterruptedException _) {
                    isInterrupted = true;
                }
            }
        } catch (ExecutionException e) {
            throw (IOException) e.getCause();
        } catch (TimeoutException _) {
            throw timeout();
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private static IOException timeout() {
        return new HttpTimeoutException("the server does not answer in time");
    }

    private void add(Object item) {
        queue.add(item);
        if (reader != null) {
            reader.start();
        }
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
        if (body.complete(subscription)) {
            subscription.request(1);
        } else {
            subscription.cancel();
        }
    }

    @Override
    public void onNext(String line) {
        add(line);
    }

    @Override
    public void onError(Throwable error) {
        var failure = error instanceof IOException ? error : new IOException(error);
        body.completeExceptionally(failure);
        end.complete(null);
        add(failure);
    }

    @Override
    public void onComplete() {
        end.complete(null);
        // A refusal may have no body.
        add(status >= 300 ? "" : new EOFException("the connection has ended"));
    }
}
