import static dev.leasewarden.LeadOptions.defaults;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofSeconds;

import dev.leasewarden.Leasewarden;
import dev.leasewarden.ShedLockProvider;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Logger;
import java.util.stream.Stream;
import net.javacrumbs.shedlock.core.LockConfiguration;

/** Makes the call that each line of its input names, and prints the errors and warnings on one line. See ../mistakes.rs. */
final class Mistakes {
    private static final Logger LOG = Logger.getLogger(Leasewarden.class.getName());

    public static void main(String[] args) {
        var said = new StringBuffer();
        LOG.setFilter(record -> {
            said.append(" warning: ").append(record.getMessage());
            return false;
        });
        for (var input = new Scanner(System.in); input.hasNextLine(); said.setLength(0)) {
            try {
                call(input.nextLine(), new Leasewarden());
            } catch (Exception e) {
                said.append(" throws: ").append(e.getMessage());
            }
            System.out.println("said" + said);
        }
    }

    private static void call(String name, Leasewarden client) throws Exception {
        var job = defaults().ttl(ofSeconds(600)).minHold(Duration.ZERO);
        switch (name) {
            case "right" -> client.runJob("a", job.minHold(Duration.ofHours(12)), leadership -> {});
            case "ttl in the wrong unit" -> defaults().ttl(ofSeconds(15000));
            case "short ttl" -> defaults().ttl(ofMillis(15));
            case "short hold" -> defaults().minHold(ofMillis(30));
            case "negative wait" -> defaults().waitAtMost(ofSeconds(-1));
            case "no ttl" -> defaults().ttl(null);
            case "no work" -> client.leadUntilShutdown("b", job, null);
            case "no hold" -> client.runJob("b", defaults(), leadership -> {});
            case "a job that restarts" -> client.runJob("b", job.restart(), leadership -> {});
            case "a loop that gives up" -> client.leadUntilShutdown("b", job.waitAtMost(ofSeconds(5)), leadership -> {});
            case "async work" -> client.leadUntilShutdown("c", job, leadership -> leadership.lost().thenRunAsync(client::shutdown));
            case "a future as the result" -> client.withLock("g", job, leadership -> CompletableFuture.supplyAsync(() -> 1));
            case "a running thread as the result" -> client.withLock("k", job, leadership -> Thread.currentThread());
            case "a map with a failed future" ->
                client.withLock("l", job, leadership -> Map.of(1, CompletableFuture.failedFuture(new IllegalStateException("no disk"))));
            case "a Stream as the result" -> client.withLock("h", job, leadership -> Stream.of(1));
            case "a Stream with a step as the result" -> client.withLock("i", job, leadership -> Stream.of(1).peek(System.out::println));
            case "a wrapped interrupt" -> client.leadUntilShutdown("e", job.restart(), leadership -> {
                throw new IllegalStateException("interrupted", new InterruptedException());
            });
            case "an interrupt that the work handles" -> {
                client.leadUntilShutdown("f", job, leadership -> {
                    client.shutdown();
                    Thread.currentThread().interrupt();
                });
                Thread.interrupted();
            }
            case "lockAtLeastFor without a unit" ->
                new ShedLockProvider(client).lock(new LockConfiguration(Instant.now(), "d", ofSeconds(600), ofMillis(30)));
            case "lockAtMostFor without a unit" ->
                new ShedLockProvider(client).lock(new LockConfiguration(Instant.now(), "d", ofMillis(30), Duration.ZERO));
            default -> throw new AssertionError(name);
        }
    }
}
