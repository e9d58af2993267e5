import static dev.leasewarden.LeadOptions.defaults;
import static java.time.Duration.ofSeconds;

import com.sun.net.httpserver.HttpServer;
import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import dev.leasewarden.ShedLockProvider;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayDeque;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.logging.Logger;
import java.util.regex.Pattern;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;

/** The promises of the client for Java. See ../promises.rs. */
final class Promises {
    private static final Logger LOG = Logger.getLogger(Leasewarden.class.getName());
    private static final List<String> SAID = new CopyOnWriteArrayList<>();
    private static final LeadOptions JOB = defaults().minHold(Duration.ZERO);

    private interface Check {
        void run(Leasewarden client, String stream) throws Exception;
    }

    private interface Call {
        void run() throws Exception;
    }

    public static void main(String[] args) throws Exception {
        LOG.setFilter(record -> SAID.add(record.getMessage()));
        promise("e2 j1 a job says why it waits and outlasts a silent store", (client, stream) -> {
            assert client.runJob("silent", JOB, leadership -> {});
            logged("the store of \"silent\" is silent", 2);
        });
        promise("e3 whatever is thrown is a failure", (client, stream) -> {
            for (var error : List.of(new AssertionError(), new StackOverflowError(), new Throwable(), new CancellationException())) {
                var name = stream + error.getClass().getSimpleName();
                raises(error.getClass(), () -> client.runJob(name, JOB, leadership -> sneak(error)));
                restartsAfter(name, error);
                var failed = "failed " + error.getClass().getName() + ",";
                hasOutcomes(name, failed + failed + "stopped,");
            }
            logged("Competing again", 4);
            raises(OutOfMemoryError.class, () -> restartsAfter(stream, new OutOfMemoryError()));
            logged("no longer competes", 1);
        });
        promise("j4 a job that is stopped or loses its lock says so", (client, stream) -> {
            assert client.runJob(stream, JOB, leadership -> {});
            logged("the job", 0);
            for (var action : List.of("lose", "stop")) {
                raises(Leasewarden.LockException.class, () -> client.runJob(stream, JOB, leadership -> {
                    ask(stream, action);
                    leadership.stopping().join();
                }));
            }
            raises(CancellationException.class, () -> client.runJob(stream, JOB, leadership -> {
                client.close(); // must not wait for this work
                throw new CancellationException();
            }));
            assert !client.runJob(stream, JOB, leadership -> sneak(new AssertionError()));
            hasOutcomes(stream, "finished,failed lost the lock,stopped,failed interrupted by a shutdown,");
            logged("the job", 0);
        });
        promise("m1 a plain lock returns only if nothing has cut its work short", Promises::plainLockReportsEachEnding);
        promise("m6 a plain lock logs a long wait once", (client, stream) -> {
            raises(Leasewarden.LockException.class, () -> client.runWithLock("wrong-lock", defaults(), leadership -> {}));
            SAID.clear();
            CompletableFuture.delayedExecutor(5, TimeUnit.SECONDS).execute(client::shutdown);
            raises(CancellationException.class, () -> client.runWithLock("waits", defaults(), leadership -> {}));
            assert SAID.equals(List.of("waiting for the lock \"waits\"")) : SAID;
        });
        promise("a plain lock returns a completed future without a warning", (client, stream) -> {
            client.withLock(stream, defaults(), leadership -> CompletableFuture.completedFuture(1));
            client.withLock(stream, defaults(), leadership -> CompletableFuture.completedStage(1));
            logged("its work", 0);
        });
        promise("a plain lock returns a collection that cannot be read", (client, stream) -> {
            var rows = new java.util.ArrayList<>(List.of(1));
            var stale = rows.subList(0, 1);
            rows.add(2);
            assert client.withLock(stream, defaults(), leadership -> stale) == stale;
        });
        promise("a plain lock logs a long wait for a future and an interrupt does not end it", (client, stream) -> {
            var caller = Thread.currentThread();
            raises(CompletionException.class, () -> client.withLock(stream, defaults().ttl(ofSeconds(1)), leadership -> {
                var task = new FutureTask<>(() -> {
                    caller.interrupt();
                    leadership.stopping().join();
                    while (SAID.stream().noneMatch(line -> line.contains("is still held for the futures"))) {
                        Thread.sleep(30);
                    }
                    throw new IOException();
                });
                new Thread(task).start();
                return new Object[] {task};
            }));
            assert Thread.interrupted();
        });
        promise("a service may return if it has asked or has a hold or is slow or has run before", (client, stream) -> {
            returnsTwice(stream, defaults(), Leasewarden.Leadership::isValid);
            returnsTwice(stream, defaults(), Leasewarden.Leadership::remaining);
            returnsTwice(stream, defaults(), Leasewarden.Leadership::stopping);
            returnsTwice(stream, defaults().minHold(ofSeconds(1)), leadership -> {});
            returnsTwice(stream, defaults(), leadership -> Thread.sleep(1100));
        });
        promise("the server learns the kind of work", (client, stream) -> {
            client.runWithLock(stream, defaults(), leadership -> {});
            client.leadOnce(stream, defaults().waitAtMost(Duration.ZERO), leadership -> {});
            client.runJob(stream, JOB, leadership -> {});
            client.runWithLock(stream, defaults(), outer -> client.runJob(stream, JOB, inner -> {}));
            client.runWithLock(stream, defaults(), leadership -> {});
            assert ask(stream, "kinds").equals("lock,none,job,lock,nested,lock,");
        });
        promise("a stop that the work cannot have seen is excused except for a service", (client, stream) -> {
            client.runWithLock(stream, defaults(), leadership -> stopUnseen(stream, leadership));
            client.leadOnce(stream, defaults(), leadership -> stopUnseen(stream, leadership));
            assert client.runJob(stream, JOB, leadership -> stopUnseen(stream, leadership));
            hasOutcomes(stream, "finished,stopped,finished,");
            logged("the job", 0);
        });
        promise("any other stop interrupts", Promises::anyOtherStopInterrupts);
        promise("a lock outlasts the refusals of a stopping server", (client, stream) -> {
            try (var earlier = client.lead(stream)) {
                client.runWithLock("restarts", defaults().waitAtMost(ofSeconds(600)), leadership -> {});
                // The client has given up its kept connections, but still reads this one.
                stopUnseen(stream, earlier);
            }
            assert ask("restarts", "kinds").equals("lock,lock,lock,");
        });
        promise("a thread cannot wait for its own lock", Promises::threadCannotWaitForItsOwnLock);
        promise("a short lock needs neither a new thread nor the common pool", Promises::shortLockNeedsNoThread);
        promise("a request is repeated once on a new connection", Promises::requestIsRepeatedOnce);
        promise("l1 each caller has its own future", Promises::eachCallerHasItsOwnFuture);
        promise("fail asks only its own work to stop and close reports it", (client, stream) -> {
            try (var leadership = client.lead(stream); var other = client.lead(stream + 2)) {
                leadership.fail("no disk");
                leadership.stopping().join();
                assert !leadership.remaining().isZero() && other.isValid();
            }
            hasOutcomes(stream, "failed no disk,");
            hasOutcomes(stream + 2, "unknown,");
        });
        promise("the options reach the server", (client, stream) -> {
            client.lead(stream).close();
            client.lead(stream, defaults().ttl(ofSeconds(60)).watchdog(ofSeconds(2)).minHold(ofSeconds(3))).close();
            assert ask(stream, "bodies").equals("ttl_ms=15000,min_hold_ms=3000 ttl_ms=60000 watchdog_ms=2000,");
        });
        promise("an interrupt or a shutdown ends the wait", (client, stream) -> {
            var soon = CompletableFuture.delayedExecutor(200, TimeUnit.MILLISECONDS);
            soon.execute(Thread.currentThread()::interrupt);
            raises(InterruptedException.class, () -> client.lead("waits"));
            soon.execute(client::shutdown);
            raises(CancellationException.class, () -> client.lead("waits"));
        });
        promise("restart doubles its pause and outlasts a denial but not a mistake", (client, stream) -> {
            raises(Leasewarden.LockException.class, () -> restartsAfter("wrong"));
            restartsAfter("denied", new IOException(), new IOException());
            var pauses = Pattern.compile("again in (\\d+) ms").matcher(SAID.toString());
            for (var most = 1000; most <= 4000; most *= 2) {
                assert pauses.find() && most / 2 <= Long.parseLong(pauses.group(1)) && Long.parseLong(pauses.group(1)) <= most : SAID;
            }
        });
        promise("j1 shedlock outlasts a silent store for half of its hold", (client, stream) -> {
            var provider = new ShedLockProvider(client);
            Runnable fails = () -> sneak(new ArithmeticException());
            raises(ArithmeticException.class, () -> new DefaultLockingTaskExecutor(provider).executeWithLock(fails, task("flaky", 600)));
            // ShedLock hides the exception.
            hasOutcomes("flaky", "finished,");
            var down = task("down", 4);
            raises(LockException.class, () -> provider.lock(down));
            assert Instant.now().isAfter(down.getLockAtLeastUntil().minusSeconds(2));
            assert ask("down", "bodies").split(",").length <= 6;
        });
        promise("shedlock throws if the server is unreachable", (client, stream) -> {
            try (var deaf = new Socket()) {
                deaf.bind(new InetSocketAddress("127.0.0.1", 0));
                var provider = new ShedLockProvider(new Leasewarden("127.0.0.1:" + deaf.getLocalPort()));
                raises(LockException.class, () -> provider.lock(task(stream, 600)));
            }
        });

        var client = new Leasewarden();
        Runtime.getRuntime().addShutdownHook(new Thread(client::close));
        System.out.println("all kept");
        client.leadOnce("last", defaults(), leadership -> {
            new Thread(() -> System.exit(0)).start();
            leadership.stopping().join();
            while (Logger.getLogger("").getHandlers().length > 0) {
                Thread.sleep(10);
            }
            ask("last", "lose");
            leadership.lost().join();
        });
    }

    /** This compiles only if the calls throw no broader exception than their work. */
    private static void plainLockReportsEachEnding(Leasewarden client, String stream) throws IOException, InterruptedException {
        assert client.withLock(stream, defaults(), Leasewarden.Leadership::token) == 7;
        client.runWithLock(stream, defaults(), leadership -> Thread.sleep(1));
        raises(IllegalArgumentException.class, () -> client.withLock(stream, defaults().minHold(ofSeconds(3)), leadership -> 1));
        raises(TimeoutException.class, () -> client.withLock(stream, defaults(), leadership -> {
            ask(stream, "lose");
            leadership.lost().join();
            throw new TimeoutException();
        }));
        for (var action : List.of("lose", "stop")) {
            isInterrupted(client, stream, action.equals("lose") ? "was lost" : "a request to stop", leadership -> {
                ask(stream, action);
                leadership.stopping().join();
            });
        }
        isInterrupted(client, stream, "a failure", leadership -> leadership.fail("no disk"));
        isInterrupted(client, stream, "closed early", Leasewarden.Leadership::close);
        isInterrupted(client, stream, "a request to stop", leadership -> Thread.currentThread().interrupt());
        assert Thread.interrupted();
        isInterrupted(client, stream, "a request to stop", leadership -> client.close());
    }

    /** The stub grants a lock to everybody, so a call returns where a real server would let it wait. */
    private static void threadCannotWaitForItsOwnLock(Leasewarden client, String stream) throws Exception {
        var url = System.getenv("LEASEWARDEN_URL");
        raises(IllegalArgumentException.class, () -> new Leasewarden(""));
        var sameServer = new Leasewarden(url.replace("http://127.0.0.1", "LOCALHOST") + "/");
        client.runWithLock(stream, defaults(), outer -> {
            for (var options : List.of(defaults(), defaults().waitAtMost(Duration.ZERO))) {
                try {
                    sameServer.runWithLock(stream, options, inner -> sneak(new AssertionError()));
                } catch (Leasewarden.LockException e) {
                    assert e.code.equals("held") && e.getMessage().contains("already holds the lock") : e;
                }
            }
            client.runWithLock(stream + 2, defaults(), inner -> {});
            new Leasewarden(url + "/another-server").runWithLock(stream, defaults(), inner -> {});
            var other = new FutureTask<>(() -> client.withLock(stream, defaults(), Leasewarden.Leadership::token));
            new Thread(other).start();
            assert other.get() == 7;
        });
        client.runWithLock(stream, defaults(), again -> {});
    }

    private static void shortLockNeedsNoThread(Leasewarden client, String stream) throws Exception {
        var done = new CountDownLatch(1);
        // The pool may have spare threads from earlier waits.
        for (var left = ForkJoinPool.getCommonPoolParallelism() + ForkJoinPool.commonPool().getPoolSize(); left > 0; left--) {
            ForkJoinPool.commonPool().submit(() -> done.await(1, TimeUnit.HOURS));
        }
        var before = ManagementFactory.getThreadMXBean().getTotalStartedThreadCount();
        for (var left = 30; left > 0; left--) {
            client.runWithLock(stream, defaults(), leadership -> {});
        }
        // A pause of the machine starts a few.
        assert ManagementFactory.getThreadMXBean().getTotalStartedThreadCount() - before < 15;
        assert SAID.size() < 15 : SAID;
        done.countDown();
    }

    private static void requestIsRepeatedOnce(Leasewarden unused, String stream) throws Exception {
        var faults = new CopyOnWriteArrayList<String>();
        var ports = new CopyOnWriteArrayList<Integer>();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0, "/", exchange -> {
            try (exchange) {
                exchange.getRequestBody().readAllBytes();
                ports.add(exchange.getRemoteAddress().getPort());
                var fault = faults.isEmpty() ? "409 held" : faults.removeFirst();
                if (!fault.equals("closes")) {
                    var words = fault.split(" ");
                    exchange.sendResponseHeaders(Integer.parseInt(words[0]), 0);
                    exchange.getResponseBody().write("{\"status\":%s,\"code\":\"%s\",\"detail\":\"%2$s\"}".formatted(words[0], words[1]).getBytes());
                }
            }
        });
        server.start();
        var client = new Leasewarden("127.0.0.1:" + server.getAddress().getPort());
        var once = defaults().waitAtMost(Duration.ZERO);
        for (var call : List.<Call>of(() -> client.acquire(stream, "me", ofSeconds(5)), () -> client.runWithLock(stream, once, held -> {}))) {
            for (var fault : List.of("closes", "421 bad-request", "503 stopping")) {
                ports.clear();
                faults.add(fault);
                assert raises(Leasewarden.LockException.class, call).getMessage().equals("held");
                assert ports.size() == 2 && !ports.getFirst().equals(ports.getLast()) : ports;
            }
            faults.addAll(List.of("503 stopping", "503 stopping"));
            assert raises(Leasewarden.LockException.class, call).getMessage().equals("stopping");
        }
        logged("cannot", 0);
        server.stop(0);
    }

    private static void stopUnseen(String stream, Leasewarden.Leadership leadership) throws IOException {
        assert leadership.isValid() && leadership.token() == 7 && !leadership.lost().isDone();
        ask(stream, "stop");
        ask(stream, "extend");
        while (leadership.remaining().toSeconds() <= 600) {
            LockSupport.parkNanos(10_000_000);
        }
    }

    private static void anyOtherStopInterrupts(Leasewarden client, String stream) throws Exception {
        List<Leasewarden.Work<IOException>> endings = List.of(
                Leasewarden.Leadership::isValid,
                Leasewarden.Leadership::stopping,
                Leasewarden.Leadership::close,
                held -> Thread.currentThread().interrupt(),
                held -> held.fail("no disk"),
                held -> {
                    ask(stream, "quit");
                    held.lost().join();
                },
                held -> client.shutdown());
        for (var end : endings) {
            isInterrupted(client, stream, "before you repeat it", leadership -> {
                stopUnseen(stream, leadership);
                end.run(leadership);
            });
            Thread.interrupted();
        }
        hasOutcomes(stream, "stopped,stopped,stopped,stopped,failed no disk,failed lost the lock,stopped,");
    }

    private static void isInterrupted(Leasewarden client, String stream, String reason, Leasewarden.Work<IOException> work)
            throws IOException, InterruptedException {
        try {
            client.runWithLock(stream, defaults(), work);
            assert false : reason;
        } catch (Leasewarden.LockException e) {
            assert e.code.equals("interrupted") && e.status == 409 && e.getMessage().contains(reason) : e;
        }
    }

    private static void eachCallerHasItsOwnFuture(Leasewarden client, String stream) throws Exception {
        try (var leadership = client.lead(stream)) {
            leadership.stopping().orTimeout(1, TimeUnit.MILLISECONDS).exceptionally(error -> null).join();
            leadership.stopping().complete(null);
            leadership.lost().cancel(true);
            assert leadership.isValid();

            // Each callback blocks until all have begun. Nobody keeps their futures.
            var all = new CountDownLatch(5);
            Runnable meet = () -> {
                all.countDown();
                while (all.getCount() > 0) {
                    CompletableFuture.runAsync(() -> {}, CompletableFuture.delayedExecutor(20, TimeUnit.MILLISECONDS)).join();
                }
            };
            leadership.lost().thenRun(meet);
            leadership.lost().thenRun(meet);
            leadership.stopping().thenRun(meet);
            CompletableFuture.anyOf(leadership.stopping(), leadership.lost()).thenRun(meet);
            var kept = leadership.stopping();
            var usedLate = leadership.stopping();
            // These would not fit into the heap.
            for (var polls = 0; polls < 1_000_000; polls++) {
                assert !leadership.stopping().isDone();
            }
            usedLate.thenRun(meet);
            usedLate = null;
            System.gc();
            ask(stream, "lose");
            all.await();
            kept.join();
            assert leadership.lost().isDone() && leadership.stopping().isDone();
        }
    }

    private static void promise(String name, Check check) throws Exception {
        SAID.clear();
        check.run(new Leasewarden(), name.replace(' ', '_'));
        System.out.println("kept: " + name);
    }

    /** See stub.py. */
    private static String ask(String stream, String action) throws IOException {
        var url = URI.create(System.getenv("LEASEWARDEN_URL") + "/" + stream + "/" + action).toURL();
        try (var reply = url.openConnection(Proxy.NO_PROXY).getInputStream()) {
            return new String(reply.readAllBytes());
        }
    }

    /** On a busy machine, they may arrive after the call has ended. */
    private static void hasOutcomes(String stream, String outcomes) throws Exception {
        var expected = List.of(outcomes.split(",")).stream().sorted().toList();
        for (var tries = 0; !List.of(ask(stream, "outcomes").split(",")).stream().sorted().toList().equals(expected); tries++) {
            assert tries < 300 : ask(stream, "outcomes");
            Thread.sleep(100);
        }
    }

    private static void logged(String text, int times) {
        assert SAID.stream().filter(line -> line.contains(text)).count() == times : text + ": " + SAID;
    }

    private static Throwable raises(Class<? extends Throwable> kind, Call call) {
        Throwable thrown = null;
        try {
            call.run();
        } catch (Throwable e) {
            thrown = e;
        }
        assert thrown != null && thrown.getClass() == kind : thrown;
        return thrown;
    }

    private static void restartsAfter(String stream, Throwable... errors) throws Exception {
        var client = new Leasewarden();
        var left = new ArrayDeque<>(List.of(errors));
        client.leadUntilShutdown(stream, defaults().ttl(ofSeconds(600)).restart(), leadership -> {
            if (!left.isEmpty()) {
                sneak(left.remove());
            }
            client.shutdown();
        });
    }

    private static void returnsTwice(String stream, LeadOptions options, Leasewarden.Work<Exception> first) throws Exception {
        var client = new Leasewarden();
        var turns = new ArrayDeque<Leasewarden.Work<Exception>>(List.of(first, leadership -> {}, leadership -> client.shutdown()));
        client.leadUntilShutdown(stream, options, leadership -> turns.remove().run(leadership));
    }

    /** As Kotlin and Lombok throw checked exceptions. */
    @SuppressWarnings("unchecked")
    private static <E extends Throwable> void sneak(Throwable error) throws E {
        throw (E) error;
    }

    private static LockConfiguration task(String name, long atLeastSeconds) {
        return new LockConfiguration(Instant.now(), name, Duration.ofHours(1), ofSeconds(atLeastSeconds));
    }
}
