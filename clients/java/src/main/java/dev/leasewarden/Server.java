package dev.leasewarden;

import dev.leasewarden.Leasewarden.LockException;
import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.regex.Pattern;

/** Requests to the server. They use no proxy and follow no redirect, so only the server sees the bearer token. */
final class Server {
    private static final Pattern ADDRESS =
            Pattern.compile("(?i)(https?://)?(?:[\\w.-]+|\\[[\\da-f:.]+])(?::(\\d{1,5}))?(?:/[\\w.~%/-]*)?");

    final String url;
    final HttpClient http;

    Server(String address) {
        var parts = ADDRESS.matcher(address.strip());
        if (!parts.matches() || parts.group(2) != null && Integer.parseInt(parts.group(2)) > 65535) {
            throw new IllegalArgumentException("the server's address (LEASEWARDEN_URL) must look like http://127.0.0.1:7070");
        }
        url = (parts.group(1) == null ? "http://" : "") + parts.group().replaceAll("/+$", "");
        http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY).build();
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
            // Editors on Windows begin a file with a byte order mark.
            var token = new String(Files.readAllBytes(Path.of(file)), StandardCharsets.UTF_8).replaceFirst("^\uFEFF", "").strip();
            if (!token.matches("[ -~]+")) {
                throw new IOException("the token file " + file + " must have one line of ASCII text");
            }
            request.header("Authorization", "Bearer " + token);
        }
        return request;
    }

    /** {@code header} is a name and a value, or nothing. */
    String send(String stream, String action, String json, Duration limit, String... header)
            throws IOException, InterruptedException {
        var request = request(stream, action, json).timeout(limit);
        var reply = http.send((header.length == 0 ? request : request.headers(header)).build(), BodyHandlers.ofString());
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
