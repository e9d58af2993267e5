package dev.leasewarden;

import io.flowwarden.stream.spi.LockService;
import io.flowwarden.stream.spi.LockState;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * FlowWarden's locks, through {@code leasewarden serve}. Declare this as a bean:
 *
 * <pre>
 * &#64;Bean LockService lockService() { return new FlowWardenLocks(new Leasewarden()); }
 * </pre>
 */
public final class FlowWardenLocks implements LockService {
    private static final System.Logger LOG = System.getLogger(FlowWardenLocks.class.getName());
    /** After these errors, the instance certainly does not hold the lock. After others, it may still hold it. */
    private static final Set<String> CERTAIN = Set.of("held", "not-held", "expired", "bad-request");

    private final Leasewarden locks;
    /** The last grant of each instance and stream. */
    private final Map<String, Leasewarden.Grant> grants = new ConcurrentHashMap<>();

    public FlowWardenLocks(Leasewarden locks) {
        this.locks = locks;
    }

    @Override
    public boolean tryAcquire(String streamName, String instanceId, Duration ttl) {
        return attempt(streamName, instanceId, () -> locks.acquire(streamName, instanceId, ttl)) == Answer.YES;
    }

    /** FlowWarden stops the stream at the first {@code false}. So this method tries again while the lock is still valid. */
    @Override
    public boolean renew(String streamName, String instanceId, Duration ttl) {
        while (true) {
            var last = grants.get(key(streamName, instanceId));
            var left = last == null ? ttl.toNanos() : last.until() - System.nanoTime();
            if (left <= 0) {
                return false;
            }
            var limit = Duration.ofNanos(left);
            var answer = attempt(streamName, instanceId, () -> locks.renew(streamName, instanceId, ttl, limit));
            if (answer != Answer.UNKNOWN || last == null) {
                return answer == Answer.YES;
            }
            try {
                Thread.sleep(Math.min(1000, ttl.toMillis() / 20));
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                return false;
            }
        }
    }

    @Override
    public void release(String streamName, String instanceId) {
        grants.remove(key(streamName, instanceId));
        attempt(streamName, instanceId, () -> {
            locks.release(streamName, instanceId);
            return null;
        });
    }

    @Override
    public Optional<LockState> getLockState(String streamName) {
        try {
            var lock = locks.read(streamName);
            if (!lock.contains("\"held\":true")) {
                return Optional.empty();
            }
            return Optional.of(new LockState(
                    streamName,
                    Leasewarden.text(lock, "holder"),
                    Instant.parse(Leasewarden.text(lock, "acquired_at")),
                    Instant.parse(Leasewarden.text(lock, "expires_at"))));
        } catch (IOException e) {
            LOG.log(System.Logger.Level.WARNING, "cannot read the lock of " + streamName, e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        return Optional.empty();
    }

    @Override
    public String backendDescription() {
        return "leasewarden";
    }

    private enum Answer { YES, NO, UNKNOWN }

    private interface Request {
        Leasewarden.Grant send() throws IOException, InterruptedException;
    }

    private Answer attempt(String stream, String instance, Request request) {
        try {
            var grant = request.send();
            if (grant != null) {
                grants.put(key(stream, instance), grant);
            }
            return Answer.YES;
        } catch (Leasewarden.LockException e) {
            if (CERTAIN.contains(e.code)) {
                grants.remove(key(stream, instance));
                return Answer.NO;
            }
            LOG.log(System.Logger.Level.WARNING, "cannot tell who holds the lock of " + stream + ": " + e.getMessage());
        } catch (IOException e) {
            LOG.log(System.Logger.Level.WARNING, "cannot tell who holds the lock of " + stream, e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return Answer.NO;
        }
        return Answer.UNKNOWN;
    }

    private static String key(String stream, String instance) {
        return instance + '\n' + stream;
    }
}
