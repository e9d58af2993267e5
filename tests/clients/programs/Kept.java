import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** The program that ../kept.rs describes. */
final class Kept {
    private static final Duration TTL = Duration.ofMinutes(10);
    private static final LeadOptions OPTIONS = LeadOptions.defaults().ttl(TTL);

    public static void main(String[] args) throws Exception {
        var client = new Leasewarden();
        for (String line; (line = IO.readln()) != null; ) {
            var words = line.split(" ");
            switch (words[0]) {
                case "lock" -> {
                    for (var left = Integer.parseInt(words[1]); left > 0; left--) {
                        client.runWithLock("orders", OPTIONS, leadership -> {});
                    }
                    IO.println("locked");
                }
                case "pairs" -> {
                    for (var left = Integer.parseInt(words[1]); left > 0; left--) {
                        client.acquire("pairs", "java", TTL);
                        client.release("pairs", "java");
                    }
                    IO.println("paired");
                }
                case "hold" -> client.runWithLock("orders", OPTIONS, leadership -> {
                    IO.println("holding");
                    Thread.sleep(Long.MAX_VALUE);
                });
                case "give-up" -> giveUp(client);
                default -> throw new AssertionError(line);
            }
        }
    }

    private static void giveUp(Leasewarden client) throws Exception {
        CompletableFuture.delayedExecutor(300, TimeUnit.MILLISECONDS).execute(Thread.currentThread()::interrupt);
        try {
            client.runWithLock("orders", OPTIONS, leadership -> Thread.sleep(Long.MAX_VALUE));
        } catch (InterruptedException _) {
            IO.println("gave up");
        }
    }
}
