package dev.leasewarden;

import dev.leasewarden.Leasewarden.LockException;
import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.net.http.HttpTimeoutException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Locale;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;

/** Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token. */
final class Server {
    private static final Pattern ADDRESS =
            Pattern.compile("(?i)(https?://)?(?:[\\w.-]+|\\[[\\da-f:.]+])(?::(\\d{1,5}))?(?:/[\\w.~%/-]*)?");
    /** Editors on Windows begin a file with a byte order mark. */
    private static final Pattern TOKEN = Pattern.compile("\uFEFF?\\p{javaWhitespace}*+([ -~]*[!-~])\\p{javaWhitespace}*");

    final String url;
    /** The same string for the usual spellings of one server's address. */
    final String normalUrl;
    private final AtomicReference<HttpClient> http;

    Server(String address) {
        var parts = ADDRESS.matcher(address.strip());
        if (!parts.matches() || parts.group(2) != null && Integer.parseInt(parts.group(2)) > 65535) {
            throw new IllegalArgumentException("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070");
        }
        url = (parts.group(1) == null ? "http://" : "") + parts.group().replaceAll("/+$", "");
        var uri = URI.create(url);
        var defaultPort = uri.getScheme().equalsIgnoreCase("https") ? ":443" : ":80";
        var authority = uri.getAuthority().toLowerCase(Locale.ROOT) + (uri.getPort() < 0 ? defaultPort : "");
        normalUrl = authority.replaceFirst("^localhost:", "127.0.0.1:") + uri.getPath();
        http = new AtomicReference<>(newClient());
    }

    private HttpClient newClient() {
        var client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY);
        // Without a pool, the thread that reads the sockets hands each reply straight to its caller. But a host name needs the pool,
        // because no deadline would end its lookup in the caller's thread.
        var isIpAddress = normalUrl.matches("([\\d.]+:|\\[).*");
        return (isIpAddress ? client.executor(Runnable::run) : client).build();
    }

    /** Sends a POST, and does not wait for the reply. */
    Lines open(HttpRequest.Builder request) {
        return new Lines(http.get(), request.build());
    }

    /**
     * Whether to repeat a request at once: the server may have closed its kept connection just then, or a Service may have a new server.
     * An HttpClient repeats no POST, and cannot be told to use a new connection, so this replaces it.
     */
    boolean reconnectsAfter(IOException error, HttpClient used) {
        var isStale = error instanceof LockException refusal
                ? refusal.status == 421 || refusal.code.equals("stopping")
                : !(error instanceof HttpTimeoutException || error instanceof ConnectException);
        if (isStale && http.get() == used) {
            var fresh = newClient();
            var unused = http.compareAndSet(used, fresh) ? used : fresh;
            // Another thread may be about to send a request with it. Open replies go on after the shutdown.
            new DelayedThread(Duration.ofSeconds(2), unused::shutdown);
        }
        return isStale;
    }

    /** A request with the bearer token as it is now. Without {@code json}, it is a GET. */
    HttpRequest.Builder request(String stream, String action, String json) throws IOException {
        var name = URLEncoder.encode(stream, StandardCharsets.UTF_8).replace("+", "%20");
        var request = HttpRequest.newBuilder(URI.create(url + "/v1/streams/" + name + action));
        if (json != null) {
            request.header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(json));
        }
        var file = System.getenv().getOrDefault("LEASEWARDEN_TOKEN_FILE", "");
        if (!file.isEmpty()) {
            var token = TOKEN.matcher(new String(Files.readAllBytes(Path.of(file)), StandardCharsets.UTF_8));
            if (!token.matches()) {
                throw new IOException("the token file " + file + " must have one line of ASCII text");
            }
            request.header("Authorization", "Bearer " + token.group(1));
        }
        return request;
    }

    /** {@code header} is a name and a value, or nothing. */
    String send(String stream, String action, String json, Duration limit, String... header)
            throws IOException, InterruptedException {
        var begun = System.nanoTime();
        var request = request(stream, action, json);
        if (header.length > 0) {
            request.headers(header);
        }
        var used = http.get();
        try {
            return send(used, request.timeout(limit));
        } catch (IOException first) {
            var left = limit.minusNanos(System.nanoTime() - begun);
            if (!left.isPositive() || !reconnectsAfter(first, used)) {
                throw first;
            }
            try {
                return send(http.get(), request.timeout(left));
            } catch (ConnectException _) {
                // A ConnectException tells the caller that nothing has arrived, but the first request may have.
                throw first;
            }
        }
    }

    private String send(HttpClient client, HttpRequest.Builder request) throws IOException, InterruptedException {
        var reply = client.send(request.build(), BodyHandlers.ofString());
        if (reply.statusCode() >= 300) {
            throw refusal(reply.statusCode(), reply.body());
        }
        return reply.body();
    }

    LockException refusal(int status, String body) {
        var code = Json.text(body, "code");
        var detail = Json.text(body, "detail");
        if (code == null || detail == null) {
            return new LockException(status, "unknown",
                    url + " does not answer like `leasewarden serve` (status " + status + "). Check LEASEWARDEN_URL");
        }
        return new LockException((int) Json.number(body, "status"), code, detail);
    }
}
