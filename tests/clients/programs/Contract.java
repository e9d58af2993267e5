import com.sun.net.httpserver.HttpServer;
import dev.leasewarden.FlamingockLocks;
import dev.leasewarden.FlowWardenLocks;
import dev.leasewarden.Leasewarden;
import dev.leasewarden.ShedLockProvider;
import io.flamingock.internal.core.external.store.CommunityAuditStore;
import io.flamingock.internal.core.external.store.lock.LockKey;
import io.flamingock.internal.core.external.store.lock.LockServiceException;
import io.flamingock.internal.core.external.store.lock.community.CommunityLockService;
import io.flamingock.internal.util.id.RunnerId;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.LockException;

/** The rules that FlowWarden, Flamingock and ShedLock have for their locks. Each rule has a stream of its own. */
public final class Contract {
    private static final Duration LONG = Duration.ofSeconds(60);
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Duration SHORT = Duration.ofSeconds(3);
    private static final String A = "host-a:app:8080";
    private static final String B = "host-b:app:8080";
    private static int broken;

    public static void main(String[] args) throws Exception {
        flowWarden(new FlowWardenLocks(new Leasewarden()));
        flamingock(new FlamingockLocks(new Leasewarden(), "app"));
        shedLock(new ShedLockProvider(new Leasewarden()));
        passingFaults();
        System.exit(broken);
    }

    private static void rule(String rule, BooleanSupplier holds) {
        var kept = false;
        try {
            kept = holds.getAsBoolean();
        } catch (RuntimeException e) {
            e.printStackTrace();
        }
        System.out.println((kept ? "kept: " : "BROKEN: ") + rule);
        broken += kept ? 0 : 1;
    }

    /** Waits for a condition. The limit is generous, because a busy machine is slow. */
    private static boolean eventually(BooleanSupplier condition) {
        for (var end = System.nanoTime() + LONG.toNanos(); System.nanoTime() < end; ) {
            if (condition.getAsBoolean()) {
                return true;
            }
            try {
                Thread.sleep(250);
            } catch (InterruptedException e) {
                return false;
            }
        }
        return false;
    }

    private static void flowWarden(FlowWardenLocks locks) {
        rule("tryAcquire takes a free lock", () -> locks.tryAcquire("f1", A, LONG));
        rule("tryAcquire fails if another instance holds the lock",
                () -> locks.tryAcquire("f2", A, LONG) && !locks.tryAcquire("f2", B, LONG));
        rule("tryAcquire succeeds for the holder",
                () -> locks.tryAcquire("f3", A, LONG) && locks.tryAcquire("f3", A, LONG));
        rule("renew succeeds for the holder", () -> locks.tryAcquire("f4", A, LONG) && locks.renew("f4", A, LONG));
        rule("renew fails for others", () -> locks.tryAcquire("f5", A, LONG) && !locks.renew("f5", B, LONG));
        rule("renew fails for a free lock", () -> !locks.renew("f6", A, LONG));
        rule("release frees the lock for others", () -> {
            locks.tryAcquire("f7", A, LONG);
            locks.release("f7", A);
            return locks.tryAcquire("f7", B, LONG);
        });
        rule("release by others changes nothing", () -> {
            locks.tryAcquire("f8", A, LONG);
            locks.release("f8", B);
            return locks.renew("f8", A, LONG);
        });
        rule("getLockState shows the holder", () -> {
            var before = Instant.now();
            locks.tryAcquire("f/9 ü", A, LONG);
            var state = locks.getLockState("f/9 ü").orElseThrow();
            return state.streamName().equals("f/9 ü") && state.instanceId().equals(A)
                    && !state.acquiredAt().isBefore(before.minusSeconds(1))
                    && state.expiresAt().isAfter(state.acquiredAt());
        });
        rule("getLockState is empty for a free lock", () -> locks.getLockState("f10").isEmpty());
        rule("getCurrentLeader names the holder", () -> locks.tryAcquire("f11", A, LONG)
                && locks.getCurrentLeader("f11").equals(Optional.of(A)));
        rule("getCurrentLeader is empty for a free lock", () -> locks.getCurrentLeader("f12").isEmpty());
        rule("streams are independent", () -> locks.tryAcquire("f13a", A, LONG) && locks.tryAcquire("f13b", B, LONG)
                && locks.getCurrentLeader("f13a").equals(Optional.of(A))
                && locks.getCurrentLeader("f13b").equals(Optional.of(B)));
        rule("renew fails for an expired lock, until the holder acquires it again",
                () -> eventually(() -> locks.tryAcquire("f14", A, SHORT))
                        && eventually(() -> locks.getLockState("f14").isEmpty()) && !locks.renew("f14", A, LONG)
                        && locks.tryAcquire("f14", A, LONG) && locks.renew("f14", A, LONG));
        rule("the description is one line", () -> locks.backendDescription().matches("\\S+"));
    }

    private static void flamingock(FlamingockLocks locks) {
        var ours = RunnerId.fromString("ours");
        var theirs = RunnerId.fromString("theirs");
        rule("(a) upsert refreshes the owner's lock", () -> {
            var key = LockKey.fromString("a");
            locks.upsert(key, ours, 30_000);
            locks.upsert(key, ours, 60_000);
            return locks.getLockInfo(key).getAcquiredForMillis() > 30_000;
        });
        rule("(b) upsert replaces another owner's expired lock", () -> {
            var key = LockKey.fromString("b");
            return eventually(() -> succeeds(() -> locks.upsert(key, theirs, SHORT.toMillis())))
                    && eventually(() -> succeeds(() -> locks.upsert(key, ours, 60_000)))
                    && locks.getLockInfo(key).getOwner().equals(ours);
        });
        rule("(c) upsert fails if another owner holds the lock", () -> {
            var key = LockKey.fromString("c");
            locks.upsert(key, theirs, 60_000);
            return !succeeds(() -> locks.upsert(key, ours, 60_000));
        });
        rule("(d) upsert inserts a missing lock", () -> {
            var lock = locks.upsert(LockKey.fromString("d"), ours, 60_000);
            return lock.getOwner().equals(ours) && lock.getAcquiredForMillis() == 60_000;
        });
        rule("extendLock keeps the owner's lock, even if it has expired", () -> {
            var key = LockKey.fromString("e");
            return eventually(() -> succeeds(() -> locks.upsert(key, ours, SHORT.toMillis())))
                    && eventually(() -> locks.getLockInfo(key).getAcquiredForMillis() == 0)
                    && succeeds(() -> locks.extendLock(key, ours, 60_000))
                    && !succeeds(() -> locks.extendLock(key, theirs, 60_000));
        });
        rule("extendLock fails for a missing lock",
                () -> !succeeds(() -> locks.extendLock(LockKey.fromString("f"), ours, 60_000)));
        rule("releaseLock frees only the owner's lock", () -> {
            var key = LockKey.fromString("g");
            locks.upsert(key, ours, 60_000);
            locks.releaseLock(key, theirs);
            var kept = locks.getLockInfo(key) != null;
            locks.releaseLock(key, ours);
            return kept && locks.getLockInfo(key) == null;
        });
        rule("m3 getLock shows the holder to Flamingock 1.2.1", () -> {
            var key = LockKey.fromString("h");
            locks.upsert(key, theirs, 60_000);
            return locks.getLock(key).getOwner().equals(theirs);
        });
        rule("m4 each app has its own lock", () -> {
            var key = LockKey.fromString("DEFAULT_KEY");
            var shop = new FlamingockLocks(new Leasewarden(), "shop");
            var streams = new FlowWardenLocks(new Leasewarden());
            locks.upsert(key, theirs, 60_000);
            new FlamingockLocks(new Leasewarden(), "billing").upsert(key, theirs, 60_000);
            shop.upsert(key, ours, 60_000);
            shop.extendLock(key, ours, 60_000);
            var isHeld = streams.getLockState("shop/DEFAULT_KEY").isPresent() && !succeeds(() -> shop.upsert(key, theirs, 60_000));
            shop.releaseLock(key, ours);
            return isHeld && shop.getLockInfo(key) == null && streams.getLockState("app/DEFAULT_KEY").isPresent();
        });
        rule("wrap replaces only the locks of an audit store, and passes on its exceptions", () -> {
            var store = locks.wrap(new CommunityAuditStore() {
                @Override
                public CommunityLockService getLockService() {
                    throw new IllegalStateException("this would create the store's own lock table");
                }

                @Override
                public Runnable getCloser() {
                    throw new LockServiceException("", "", "");
                }
            });
            return store.getLockService() == locks && store.equals(store) && !succeeds(store::getCloser);
        });
    }

    private static void shedLock(ShedLockProvider provider) {
        var executor = new DefaultLockingTaskExecutor(provider);
        rule("a task holds its lock while it runs, and no longer", () -> {
            var exclusiveRuns = new AtomicInteger();
            Runnable work = () -> exclusiveRuns.addAndGet(isFree(provider, "s1") ? 0 : 1);
            executor.executeWithLock(work, task("s1", HOUR, Duration.ZERO));
            executor.executeWithLock(work, task("s1", HOUR, Duration.ZERO));
            return exclusiveRuns.get() == 2;
        });
        rule("the lock stays for lockAtLeastFor", () -> {
            provider.lock(task("s2", HOUR, HOUR)).orElseThrow().unlock();
            return !isFree(provider, "s2");
        });
        rule("the lock is free after lockAtLeastFor", () -> {
            provider.lock(task("s3", HOUR, SHORT)).orElseThrow().unlock();
            return eventually(() -> isFree(provider, "s3"));
        });
        rule("the lock is free after lockAtMostFor, and its former holder cannot extend it", () -> {
            var lock = provider.lock(task("s4", Duration.ofSeconds(15), Duration.ZERO)).orElseThrow();
            return eventually(() -> isFree(provider, "s4")) && lock.extend(HOUR, Duration.ZERO).isEmpty();
        });
        rule("extend keeps the lock for longer", () -> {
            var lock = provider.lock(task("s5", LONG, Duration.ZERO)).orElseThrow().extend(HOUR, Duration.ZERO).orElseThrow();
            var expiry = new FlowWardenLocks(new Leasewarden()).getLockState("s5").orElseThrow().expiresAt();
            lock.unlock();
            return expiry.isAfter(Instant.now().plus(HOUR.dividedBy(2))) && isFree(provider, "s5");
        });
        rule("an interrupted task releases its lock", () -> {
            executor.executeWithLock((Runnable) Thread.currentThread()::interrupt, task("s6", HOUR, Duration.ZERO));
            return Thread.interrupted() && isFree(provider, "s6");
        });
        rule("an error is not mistaken for a held lock", () -> {
            try {
                isFree(provider, "no\tname");
                return false;
            } catch (LockException e) {
                return e.getCause().getMessage().contains("control character");
            }
        });
    }

    private static LockConfiguration task(String name, Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, atMost, atLeast);
    }

    /** Takes the lock if it is free. */
    private static boolean isFree(ShedLockProvider provider, String name) {
        return provider.lock(task(name, HOUR, Duration.ZERO)).isPresent();
    }

    private static boolean succeeds(Runnable call) {
        try {
            call.run();
            return true;
        } catch (LockServiceException e) {
            return false;
        }
    }

    /** A server that fails as often as {@code faults} says, and then grants everything. */
    private static void passingFaults() throws Exception {
        var faults = new AtomicInteger();
        var validMillis = new AtomicInteger(60_000);
        var server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.createContext("/", exchange -> {
            var fails = faults.getAndDecrement() > 0;
            var reply = fails ? "{\"status\":503,\"code\":\"unknown\",\"detail\":\"no answer\"}" : "{\"token\":1,\"valid_ms\":" + validMillis + "}";
            exchange.getRequestBody().readAllBytes();
            exchange.sendResponseHeaders(fails ? 503 : 200, 0);
            try (var body = exchange.getResponseBody()) {
                body.write(reply.getBytes(StandardCharsets.UTF_8));
            }
        });
        server.start();
        var locks = new FlowWardenLocks(new Leasewarden("http://127.0.0.1:" + server.getAddress().getPort()));
        rule("tryAcquire is false after a passing fault, and does not throw", () -> {
            faults.set(1);
            return !locks.tryAcquire("orders", A, LONG) && locks.tryAcquire("orders", A, LONG);
        });
        rule("renew tries again after a passing fault", () -> {
            faults.set(2);
            return locks.renew("orders", A, LONG) && faults.get() < 0;
        });
        rule("renew is false when the lock has expired without an answer", () -> {
            faults.set(0);
            validMillis.set(2000);
            locks.tryAcquire("orders", A, SHORT);
            faults.set(Integer.MAX_VALUE);
            return !locks.renew("orders", A, SHORT);
        });
        server.stop(0);
        rule("without a server, tryAcquire and renew are false", () -> !locks.tryAcquire("orders", B, SHORT) && !locks.renew("orders", B, SHORT));
    }
}
