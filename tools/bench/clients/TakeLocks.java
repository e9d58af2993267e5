import com.mongodb.client.MongoClients;
import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.provider.mongo.MongoLockProvider;
import org.redisson.Redisson;
import org.redisson.config.Config;

/** Takes locks for {@code make bench ARGS=clients}. ../src/clients/program.rs describes the input and the output. */
final class TakeLocks {
    private interface Lock {
        void run(String name, Runnable work) throws Exception;
    }

    private final String url = System.getenv("LEASEWARDEN_URL");
    private final HttpClient http = HttpClient.newHttpClient();
    private final Set<String> held = ConcurrentHashMap.newKeySet();

    void main(String[] arguments) {
        // The threads of the libraries would keep the process alive.
        try {
            takeTurns(locks(arguments[0]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private Map<String, Lock> locks(String store) {
        var locks = new HashMap<String, Lock>();
        var client = new Leasewarden();
        locks.put("runWithLock", (name, work) -> client.runWithLock(name, LeadOptions.defaults(), _ -> work.run()));
        locks.put("bare", (name, work) -> {
            post(name, "acquire");
            work.run();
            post(name, "release");
        });
        if (store.startsWith("redis:")) {
            var config = new Config();
            config.useSingleServer().setAddress(store);
            var redisson = Redisson.create(config);
            locks.put("Redisson", (name, work) -> {
                var lock = redisson.getLock(name);
                lock.lock();
                work.run();
                lock.unlock();
            });
        } else if (store.startsWith("mongodb:")) {
            var provider = new MongoLockProvider(MongoClients.create(store).getDatabase("shedlock"));
            locks.put("ShedLock", (name, work) -> {
                var wanted = new LockConfiguration(ClockProvider.now(), name, Duration.ofSeconds(15), Duration.ZERO);
                var lock = provider.lock(wanted).orElseThrow();
                work.run();
                lock.unlock();
            });
        }
        return locks;
    }

    private void post(String name, String action) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(url + "/v1/streams/" + name + "/" + action))
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString("{\"instance\":\"" + name + "\"}"));
        HttpResponse<String> reply;
        try {
            reply = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
        } catch (IOException _) {
            // The server closes a connection after 10 idle seconds, and the turns of the other sides can take that long.
            reply = http.send(request.build(), HttpResponse.BodyHandlers.ofString());
        }
        if (reply.statusCode() >= 300) {
            throw new IOException(reply.body());
        }
    }

    private void takeTurns(Map<String, Lock> locks) throws Exception {
        var threads = Executors.newCachedThreadPool();
        for (String line; (line = IO.readln()) != null; ) {
            var words = List.of(line.split(" "));
            var lock = locks.get(words.get(0));
            double seconds = Integer.parseInt(words.get(1)) / 1e3;
            var names = words.subList(2, words.size());
            boolean isShared = Set.copyOf(names).size() < names.size();
            long begun = System.nanoTime();
            var callers = names.stream().map(name -> caller(lock, name, isShared, begun, seconds)).toList();
            var times = new ArrayList<List<Double>>();
            for (var caller : threads.invokeAll(callers)) {
                times.addAll(caller.get());
            }
            IO.println(times);
        }
    }

    private Callable<List<List<Double>>> caller(Lock lock, String name, boolean isShared, long begun, double seconds) {
        return () -> {
            var times = new ArrayList<List<Double>>();
            for (double asked; (asked = (System.nanoTime() - begun) / 1e9) < seconds; ) {
                lock.run(name, () -> {
                    if (!held.add(name)) {
                        throw new IllegalStateException("two callers hold " + name);
                    }
                    if (isShared) {
                        Thread.yield();
                    }
                    held.remove(name);
                });
                times.add(List.of(asked, (System.nanoTime() - begun) / 1e9));
            }
            return times;
        };
    }
}
