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
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** The lines of a reply. Reading them from an InputStream would have no time limit. */
final class Lines implements Flow.Subscriber<String> {
    /** Lines, and then an IOException. */
    private final BlockingQueue<Object> queue = new LinkedBlockingQueue<>();
    private final CompletableFuture<Flow.Subscription> body = new CompletableFuture<>();
    private final CompletableFuture<?> exchange;
    private volatile int status;
    private volatile long asked = System.nanoTime();

    Lines(HttpClient http, HttpRequest request) {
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
            body.join().request(1);
            return line;
        }
        throw next == null ? new HttpTimeoutException("the server does not answer in time") : (IOException) next;
    }

    void close() {
        exchange.cancel(true);
        body.thenAccept(Flow.Subscription::cancel);
        onComplete();
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
        body.complete(subscription);
        subscription.request(1);
    }

    @Override
    public void onNext(String line) {
        queue.add(line);
    }

    @Override
    public void onError(Throwable error) {
        queue.add(error instanceof IOException ? error : new IOException(error));
    }

    @Override
    public void onComplete() {
        // A refusal may have no body.
        queue.add(status >= 300 ? "" : new EOFException("the connection has ended"));
    }
}
