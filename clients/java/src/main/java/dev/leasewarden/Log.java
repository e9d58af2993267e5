package dev.leasewarden;

import java.lang.System.Logger.Level;
import java.time.Duration;

/** Writes to {@link System.Logger}, and while the JVM shuts down also to standard error: java.util.logging has closed its handlers then. */
final class Log {
    private final System.Logger logger;

    Log(Class<?> owner) {
        logger = System.getLogger(owner.getName());
    }

    void warn(String text) {
        write(Level.WARNING, text, null);
    }

    /** Warns unless the result is cancelled in time. */
    DelayedThread warnAfter(Duration delay, String text) {
        return new DelayedThread(delay, () -> warn(text));
    }

    void error(String text, Throwable error) {
        write(Level.ERROR, text, error);
    }

    private void write(Level level, String text, Throwable error) {
        logger.log(level, text, error);
        if (logger.isLoggable(level) && isExiting()) {
            System.err.println("leasewarden: " + text);
            if (error != null) {
                error.printStackTrace();
            }
        }
    }

    private static boolean isExiting() {
        try {
            // The JDK has no other way to ask.
            Runtime.getRuntime().removeShutdownHook(new Thread());
            return false;
        } catch (IllegalStateException e) {
            return true;
        }
    }
}
