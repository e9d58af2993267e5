import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;

/** The app that ../migrations.rs describes. */
final class Migration {
    public static void main(String[] args) throws Exception {
        var options = LeadOptions.defaults().ttl(Duration.ofMillis(Long.parseLong(args[2])));
        if (System.getenv("NO_WAIT") != null) {
            options = options.waitAtMost(Duration.ZERO);
        }
        var client = new Leasewarden();
        var ended = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            client.close();
            ended.join();
        }));
        try {
            System.out.println("app " + client.withLock(args[1], options, Migration::migrate));
        } catch (Leasewarden.LockException e) {
            System.out.println("app " + e.code);
        } catch (CancellationException e) {
            System.out.println("app cancelled");
        } catch (ArithmeticException e) {
            System.out.println("app failed");
        } finally {
            ended.complete(null);
        }
    }

    private static String migrate(Leasewarden.Leadership leadership) throws InterruptedException {
        System.out.println("migrates");
        while (leadership.isValid() && !Files.exists(Path.of("finish"))) {
            Thread.sleep(50);
        }
        if (Files.exists(Path.of("fail"))) {
            throw new ArithmeticException();
        }
        return "starts";
    }
}
