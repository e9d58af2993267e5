import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;

/** The program that ../client.rs describes. */
final class Client {
    public static void main(String[] args) throws Exception {
        var stream = args[1];
        var ttl = Duration.ofMillis(Long.parseLong(args[2]));
        var options = LeadOptions.defaults().ttl(ttl);
        var client = new Leasewarden();
        var ended = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            client.close();
            ended.join();
        }));
        try {
            switch (args[0]) {
                case "once" -> {
                    try (var leadership = client.lead(stream, options)) {
                        assert leadership.isValid();
                        work(leadership);
                    }
                }
                case "again" -> client.leadUntilShutdown(stream, options, Client::work);
                case "job" -> client.leadOnce(stream, options, leadership -> {});
                case "raises" -> client.leadOnce(stream, options, leadership -> {
                    throw new IllegalStateException("a secret");
                });
                case "complains" -> client.leadOnce(stream, options, leadership -> leadership.fail("\"disk\"\tis full \udc80" + "€".repeat(350_000)));
                case "watched" -> client.leadUntilShutdown(stream, options.watchdog(millis("WATCHDOG_MS")), Client::watched);
                case "limited" -> limited(client, stream, options.waitAtMost(millis("WAIT_MS")));
                case "scheduled" -> scheduled(client, stream, options.minHold(millis("MIN_HOLD_MS")));
                case "returns" -> client.leadUntilShutdown(stream, options, Client::returns);
                default -> lock(client, stream, ttl);
            }
            System.out.println("done");
        } finally {
            ended.complete(null);
        }
    }

    private static void work(Leasewarden.Leadership leadership) throws InterruptedException {
        System.out.println("leads " + leadership.token());
        if (Files.exists(Path.of("fail"))) {
            throw new IllegalStateException("the work has failed");
        }
        leadership.stopping().join();
        assert !leadership.isValid();
        while (!Files.exists(Path.of("finish")) && !leadership.lost().isDone()) {
            System.out.println("finishing");
            Thread.sleep(100);
        }
        System.out.println(leadership.remaining().isZero() ? "lost" : "finished");
    }

    private static void watched(Leasewarden.Leadership leadership) throws IOException, InterruptedException {
        System.out.println("leads " + leadership.token());
        while (leadership.isValid()) {
            if (Files.deleteIfExists(Path.of("hang"))) {
                leadership.lost().join();
                return;
            }
            leadership.progress();
            System.out.println("works");
            Thread.sleep(1000);
        }
    }

    private static void returns(Leasewarden.Leadership leadership) {
        if (leadership.isValid()) {
            System.out.println("leads " + leadership.token());
        }
    }

    private static Duration millis(String variable) {
        return Duration.ofMillis(Long.parseLong(System.getenv(variable)));
    }

    private static void limited(Leasewarden client, String stream, LeadOptions options) throws Exception {
        try {
            client.leadOnce(stream, options, leadership -> {
                while (leadership.isValid() && !Files.exists(Path.of("finish"))) {
                    System.out.println("works");
                    Thread.sleep(100);
                }
            });
        } catch (Leasewarden.LockException e) {
            System.out.println("refused " + e.code + " " + e.getMessage());
        }
    }

    private static void scheduled(Leasewarden client, String stream, LeadOptions options) throws Exception {
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            var fails = input.nextLine().equals("fail");
            try {
                var ran = client.runJob(stream, options, leadership -> {
                    if (fails) {
                        throw new IllegalStateException("a secret");
                    }
                });
                System.out.println(ran ? "job ran" : "job skipped");
            } catch (Leasewarden.LockException e) {
                System.out.println("job refused " + e.code + " " + e.getMessage());
            } catch (IllegalStateException e) {
                System.out.println("job failed");
            }
        }
    }

    private static void lock(Leasewarden client, String name, Duration ttl) throws Exception {
        var grant = client.acquire(name, name, ttl);
        assert client.renew(name, name, ttl, ttl).token() == grant.token() && grant.isValid();
        assert Leasewarden.text(client.read(name), "holder").equals(name);
        try {
            client.acquire(name, "other", ttl);
        } catch (Leasewarden.LockException e) {
            System.out.println(e.code);
        }
        client.release(name, name);
        assert client.acquire(name, name + "2", ttl).token() > grant.token();
    }
}
