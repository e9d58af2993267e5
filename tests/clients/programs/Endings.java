import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/** The program that ../node_and_java.rs describes. */
final class Endings {
    public static void main(String[] args) throws Exception {
        var client = new Leasewarden();
        var main = Thread.currentThread();
        var ended = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            // An executor stops its tasks with an interrupt, and knows nothing of the client.
            if (args[0].equals("is-aborted")) {
                main.interrupt();
            } else {
                client.shutdown();
            }
            System.out.println("shutdown");
            ended.join();
        }));
        try {
            System.out.println("result " + call(client, args[0], args[1], LeadOptions.defaults().ttl(Duration.ofMillis(Long.parseLong(args[2])))));
        } catch (Leasewarden.LockException e) {
            System.out.println("result " + e.code);
        } finally {
            ended.complete(null);
        }
    }

    private static Object call(Leasewarden client, String mode, String stream, LeadOptions options) throws IOException, InterruptedException {
        switch (mode) {
            case "starts" -> client.leadUntilShutdown(stream, options.restart(), leadership -> {});
            case "pending" -> client.withLock(stream, options, leadership -> CompletableFuture.runAsync(Endings::steps).minimalCompletionStage());
            case "rejects" -> client.withLock(stream, options, leadership -> {
                var task = new FutureTask<>(Endings::steps, null);
                new Thread(task).start();
                return List.of(CompletableFuture.failedFuture(new ArithmeticException()), task);
            });
            default -> {
                return client.runJob(stream, options.minHold(Duration.ofHours(1)), leadership -> job(mode, leadership));
            }
        }
        return "returned";
    }

    private static void job(String mode, Leasewarden.Leadership leadership) {
        switch (mode) {
            case "ignores" -> steps();
            case "is-aborted" -> steps(() -> !Thread.currentThread().isInterrupted());
            default -> steps(leadership::isValid);
        }
        if (mode.equals("complains")) {
            leadership.fail("no disk");
        }
    }

    private static void steps() {
        steps(() -> true);
    }

    private static void steps(BooleanSupplier goesOn) {
        do {
            System.out.println("works");
            LockSupport.parkNanos(100_000_000);
        } while (goesOn.getAsBoolean() && !Files.exists(Path.of("finish")));
    }
}
