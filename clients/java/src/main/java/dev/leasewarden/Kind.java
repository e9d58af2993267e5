package dev.leasewarden;

import dev.leasewarden.Leasewarden.Leadership;
import dev.leasewarden.Leasewarden.Work;
import java.io.IOException;
import java.net.http.HttpRequest;
import java.util.Locale;

/** The kind of work. A service runs until it is asked to stop, and the other kinds end by themselves. */
enum Kind {
    SERVICE, JOB, LOCK;

    /** The work that this thread is inside. A stopping server waits for it, so it must still grant an inner lock. */
    private static final ThreadLocal<Leadership> OUTER = new InheritableThreadLocal<>();

    /** Runs the work, so that its own jobs and locks are announced as nested. */
    static <E extends Exception> void runAsOuter(Work<E> work, Leadership leadership) throws E, IOException {
        var before = OUTER.get();
        OUTER.set(leadership);
        try {
            work.run(leadership);
        } finally {
            OUTER.set(before);
        }
    }

    HttpRequest.Builder announce(HttpRequest.Builder request) {
        var outer = OUTER.get();
        var isNested = outer != null && !outer.timeLeft().isZero();
        return this == SERVICE ? request : request.header("Leasewarden-Kind", isNested ? "nested" : name().toLowerCase(Locale.ROOT));
    }
}
