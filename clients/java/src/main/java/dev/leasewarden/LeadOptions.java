package dev.leasewarden;

import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * How to lead. Each method returns a changed copy.
 *
 * <pre>
 * LeadOptions.defaults().watchdog(Duration.ofMinutes(1)).restart()
 * </pre>
 */
public final class LeadOptions {
    private static final Log LOG = new Log(Leasewarden.class);
    private static final Set<String> WARNINGS = ConcurrentHashMap.newKeySet();
    /** A shorter TTL ends before its renewal arrives, and a shorter minimum hold before the other replicas have fired. */
    private static final long SHORTEST_MILLIS = 500;
    private static final Duration LONGEST = Duration.ofDays(36_500);

    final Duration ttl;
    /** These three are null unless they are set. */
    final Duration watchdog;
    final Duration wait;
    final Duration minHold;
    final boolean restart;

    private LeadOptions(Duration ttl, Duration watchdog, Duration wait, Duration minHold, boolean restart) {
        this.ttl = ttl;
        this.watchdog = watchdog;
        this.wait = wait;
        this.minHold = minHold;
        this.restart = restart;
    }

    /** A TTL of 15 s, and nothing else. */
    public static LeadOptions defaults() {
        return new LeadOptions(Duration.ofSeconds(15), null, null, null, false);
    }

    /** How long the lock stays held if the server crashes. At least 500 ms. */
    public LeadOptions ttl(Duration time) {
        if (Objects.requireNonNull(time, "ttl").getSeconds() >= 1000) {
            warnOnce("the ttl is " + time + ", so a takeover can take that long. Check its unit. The lock is renewed while your work runs");
        }
        return new LeadOptions(checkedTtl("ttl", time), watchdog, wait, minHold, restart);
    }

    /** The leadership is lost if the work has not called {@link Leasewarden.Leadership#progress} for this long. Null means never. */
    public LeadOptions watchdog(Duration time) {
        if (time != null && time.compareTo(Duration.ofMillis(100)) < 0) {
            throw new IllegalArgumentException("the watchdog must be at least 100 ms, or null, but is " + time.toMillis() + " ms");
        }
        return new LeadOptions(ttl, time == null ? null : checked("watchdog", time, 1000), wait, minHold, restart);
    }

    /** Gives up with a {@link Leasewarden.LockException} of the code "held" if another instance leads for longer. Zero tries once. */
    public LeadOptions waitAtMost(Duration time) {
        return new LeadOptions(ttl, watchdog, checked("waitAtMost", time, 100), minHold, restart);
    }

    /** The lock stays held for at least this long, even if the work ends sooner. Zero, or at least 500 ms. */
    public LeadOptions minHold(Duration time) {
        return new LeadOptions(ttl, watchdog, wait, atLeast("minHold", time, SHORTEST_MILLIS), restart);
    }

    /** Lets {@code leadUntilShutdown} log an exception, and compete again after a pause. */
    public LeadOptions restart() {
        return new LeadOptions(ttl, watchdog, wait, minHold, true);
    }

    boolean hasMinHold() {
        return minHold != null && minHold.toMillis() > 0;
    }

    /** The body of a request. */
    String json(long waitMillis) {
        return "{" + (wait == null ? "" : "\"wait_ms\":" + waitMillis + ",")
                + (watchdog == null ? "" : "\"watchdog_ms\":" + watchdog.toMillis() + ",")
                + (hasMinHold() ? "\"min_hold_ms\":" + minHold.toMillis() + "," : "")
                + "\"ttl_ms\":" + ttl.toMillis() + "}";
    }

    static Duration checkedTtl(String name, Duration time) {
        if (Objects.requireNonNull(time, name).isZero()) {
            throw new IllegalArgumentException(name + " must be more than zero");
        }
        return checked(name, atLeast(name, time, SHORTEST_MILLIS), 1000);
    }

    /** A time below {@code likelyMillis} probably has the wrong unit, but may be right. */
    private static Duration checked(String name, Duration given, long likelyMillis) {
        var time = atLeast(name, given, 0);
        if (!time.isZero() && time.compareTo(Duration.ofMillis(likelyMillis)) < 0) {
            warnOnce(name + " is only " + time.toMillis() + " ms. Check its unit");
        }
        return time;
    }

    /** A time below {@code leastMillis} cannot work, unless it is zero. */
    static Duration atLeast(String name, Duration time, long leastMillis) {
        if (Objects.requireNonNull(time, name).isNegative()) {
            throw new IllegalArgumentException(name + " must not be negative, but is " + time);
        }
        if (!time.isZero() && time.compareTo(Duration.ofMillis(leastMillis)) < 0) {
            throw new IllegalArgumentException(name + " must be at least " + leastMillis + " ms, but is " + time.toMillis() + " ms. Check its unit");
        }
        // A longer time would overflow as nanoseconds.
        return time.compareTo(LONGEST) < 0 ? time : LONGEST;
    }

    /** A job would repeat its warning with each run. */
    static void warnOnce(String text) {
        if (WARNINGS.size() >= 256) {
            WARNINGS.clear();
        }
        if (WARNINGS.add(text)) {
            LOG.warn(text);
        }
    }
}
