import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import dev.leasewarden.Leasewarden.Leadership;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;

/** The program that ../table/mix/pod.rs describes. */
final class Mix {
    private static final String POD = System.getenv("POD_NAME");
    private static final Leasewarden CLIENT = new Leasewarden();
    private static volatile boolean isShutDown;

    private final Path journal;
    private final String stream;
    private long token;

    private Mix(Path journal) {
        this.journal = journal;
        stream = journal.getFileName().toString();
    }

    public static void main(String[] args) throws Exception {
        var options = LeadOptions.defaults().ttl(Duration.ofMillis(Long.parseLong(args[2])));
        var calls = new ArrayList<Callable<Void>>();
        for (var journal : args[1].split(":")) {
            calls.add(() -> new Mix(Path.of(journal)).compete(options));
        }
        var ended = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            isShutDown = true;
            CLIENT.close();
            ended.join();
        }));
        try {
            // The threads of this pool keep the JVM alive until SIGTERM.
            for (var call : Executors.newFixedThreadPool(calls.size()).invokeAll(calls)) {
                call.get();
            }
            System.out.println("done");
        } finally {
            ended.complete(null);
        }
    }

    private Void compete(LeadOptions options) throws Exception {
        if (stream.contains("service")) {
            CLIENT.leadUntilShutdown(stream, options, this::work);
        }
        while (token == 0 && !isShutDown) {
            try {
                if (stream.contains("job")) {
                    note(CLIENT.runJob(stream, options.minHold(Duration.ofMinutes(10)), this::work) ? "returns" : "skips");
                } else {
                    CLIENT.runWithLock(stream, options, this::work);
                    note("returns");
                }
            } catch (Leasewarden.LockException e) {
                note(e.code);
            } catch (CancellationException e) {
                break;
            }
            Thread.sleep(2000);
        }
        return null;
    }

    private void work(Leadership leadership) throws IOException, InterruptedException {
        token = leadership.token();
        var isAsked = false;
        note("begins");
        for (var steps = stream.contains("service") ? Long.MAX_VALUE : 3; steps > 0; ) {
            Thread.sleep(500);
            isAsked = !stream.contains("blind") && !leadership.isValid();
            note(isAsked ? "lingers" : "works");
            if (Files.exists(journal.resolveSibling(POD))) {
                steps = isAsked ? 0 : steps - 1;
            }
        }
        note(leadership.remaining().isZero() ? "loses" : isAsked ? "quits" : "finishes");
    }

    private void note(String word) throws IOException {
        Files.writeString(journal, token + " " + POD + " " + word + "\n", StandardOpenOption.APPEND);
    }
}
