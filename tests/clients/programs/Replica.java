import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import dev.leasewarden.Leasewarden.Leadership;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** The program that ../table/replica.rs describes. */
final class Replica {
    private static final Path FINISH = Path.of("finish");
    private static String manner = System.getenv("MANNER");
    private static volatile boolean isShutDown;

    public static void main(String[] args) throws Exception {
        var options = LeadOptions.defaults().ttl(millis(args[2])).watchdog(millis(System.getenv("WATCHDOG_MS")));
        var client = new Leasewarden();
        var ended = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isShutDown = true;
            client.close();
            ended.join();
        }));
        try {
            System.out.println("ready");
            System.in.read();
            if (args[0].equals("service")) {
                client.leadUntilShutdown(args[1], options.restart(), Replica::work);
            }
            while (!isShutDown) {
                try {
                    client.runJob(args[1], options.minHold(millis(System.getenv("MIN_HOLD_MS"))), Replica::work);
                } catch (Leasewarden.LockException e) {
                    System.err.println((e.code.equals("interrupted") ? "job interrupted: " : "job refused: ") + e.getMessage());
                } catch (IllegalStateException e) {
                    e.printStackTrace();
                }
                Thread.sleep(3000);
            }
            System.out.println("done");
        } finally {
            ended.complete(null);
        }
    }

    private static Duration millis(String text) {
        return text.isEmpty() ? null : Duration.ofMillis(Long.parseLong(text));
    }

    private static void note(Leadership leadership, String text) throws IOException {
        var line = leadership.token() + " " + System.getenv("POD_NAME") + " " + text + "\n";
        Files.writeString(Path.of(System.getenv("JOURNAL")), line, StandardOpenOption.APPEND);
    }

    private static void work(Leadership leadership) throws IOException, InterruptedException {
        note(leadership, "begins");
        try {
            if (manner.equals("waits")) {
                await(leadership);
            } else {
                poll(leadership);
            }
        } finally {
            Files.deleteIfExists(FINISH);
            Thread.sleep(leadership.lost().isDone() ? 0 : 1000);
            note(leadership, leadership.lost().isDone() ? "loses" : "ends");
        }
    }

    private static void poll(Leadership leadership) throws IOException, InterruptedException {
        while (leadership.isValid() && !Files.exists(FINISH)) {
            note(leadership, "works");
            leadership.progress();
            Thread.sleep(500);
        }
        if (manner.equals("raises")) {
            manner = "polls";
            throw new IllegalStateException("the work has broken");
        }
    }

    private static void await(Leadership leadership) throws IOException {
        try (var source = new Socket("127.0.0.1", Integer.parseInt(System.getenv("INPUT")))) {
            var input = source.getInputStream();
            leadership.stopping().thenRun(() -> {
                try {
                    source.shutdownInput();
                } catch (IOException e) {
                    // The work has ended already.
                }
            });
            while (input.read() >= 0 && !Files.exists(FINISH)) {
                note(leadership, "works");
                leadership.progress();
            }
        }
    }
}
