package dev.leasewarden;

import java.io.IOException;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * Leader election and locks, through {@code leasewarden serve}. Threads can share one client.
 *
 * <pre>
 * try (var leadership = new Leasewarden().lead("orders")) { // waits until this process leads
 *     while (leadership.isValid()) {
 *         processNextOrder(leadership.token()); // send the token with each write
 *     }
 * }
 * </pre>
 */
public final class Leasewarden implements AutoCloseable {
    private static final Log LOG = new Log(Leasewarden.class);
    /** The server answers within a minute, even if its store does not. */
    static final Duration TIMEOUT = Duration.ofSeconds(65);
    /** The server sends a line at least every 5 s. After this time without one, a standby connects again. */
    private static final Duration SILENCE = Duration.ofSeconds(15);
    /** A job waits at least this long for the first line, however short its minimum hold is. */
    private static final Duration SHORTEST_SILENCE = Duration.ofSeconds(2);
    /** A caller that gives up its wait for a plain lock waits this long for the server to learn of it. */
    private static final Duration WITHDRAWAL = Duration.ofMillis(200);
    /** A lock that was lost before we read of it, or a server that is away, perhaps behind a gateway. */
    private static final Set<Integer> PASSING = Set.of(409, 502, 503, 504);

    final Server server;
    private final CountDownLatch shutdown = new CountDownLatch(1);
    /** Those that lead, and those that still wait. */
    private final Set<Leadership> open = ConcurrentHashMap.newKeySet();

    /** Uses the server at {@code LEASEWARDEN_URL}, or at http://127.0.0.1:7070. */
    public Leasewarden() {
        var url = System.getenv().getOrDefault("LEASEWARDEN_URL", "");
        this(url.isEmpty() ? "http://127.0.0.1:7070" : url);
    }

    public Leasewarden(String url) {
        server = new Server(url);
    }

    /** Why a request failed. {@code code} is "held", "not-held", "expired", "interrupted", "unknown" or another one. */
    public static final class LockException extends IOException {
        private static final long serialVersionUID = 1;

        public final String code;
        public final int status;

        LockException(int status, String code, String detail) {
            super(detail);
            this.code = code;
            this.status = status;
        }
    }

    /** You hold the lock until {@link System#nanoTime} reaches {@code until}. Send the token with each write. */
    public record Grant(long token, long until) {
        private static Grant parse(String json, long from) {
            return new Grant(Json.number(json, "token"), from + TimeUnit.MILLISECONDS.toNanos(Json.number(json, "valid_ms")));
        }

        public boolean isValid() {
            return System.nanoTime() - until < 0;
        }
    }

    /** The work of a leader. It returns when {@link Leadership#isValid} is false. It must wait for the futures and threads that it starts. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        void run(Leadership leadership) throws E;
    }

    /** Like {@link Work}, for {@link #withLock}. */
    @FunctionalInterface
    public interface WorkWithResult<T, E extends Exception> {
        T run(Leadership leadership) throws E;
    }

    /**
     * Work while {@link #isValid} is true. Only {@link #close} releases the lock, so call it after a loss too. It cannot know whether your
     * work has thrown, so call {@link #fail} then, or use {@link Leasewarden#leadOnce}.
     */
    public final class Leadership implements AutoCloseable {
        private final Event stopping = new Event();
        private final Event lost = new Event();
        private final CompletableFuture<Void> closed = new CompletableFuture<>();
        private final String stream;
        private final Kind kind;
        /** The name of a plain lock's request, or null. */
        private final String session;
        private final Lines lines;
        final Reports reports;
        private String lastLine;
        /** Null during the wait. */
        private Grant grant;
        private boolean isStopping;
        /** A request to stop cannot cut a job or a plain lock short while the work has no way to know of it. */
        private volatile boolean excusesStop;
        /** Whether the work has asked if it still leads, in any way. */
        private volatile boolean hasAsked;
        boolean wasLost;
        /** Whether a request to stop or an interrupt has ended work that had not failed. */
        boolean wasStopped;
        /** The thread in which {@link #perform} runs the work. */
        private volatile Thread worker;
        private volatile boolean isClosed;

        private Leadership(String stream, Kind kind, HttpRequest.Builder request) {
            this.stream = stream;
            this.kind = kind;
            excusesStop = kind != Kind.SERVICE;
            reports = new Reports(server, stream);
            session = kind == Kind.LOCK ? UUID.randomUUID().toString() : null;
            lines = server.open(session == null ? request : request.header("Leasewarden-Session", session));
        }

        /** Whether to go on: you lead, and nobody has asked you to stop. */
        public synchronized boolean isValid() {
            hasAsked = true;
            if (isStopping) {
                excusesStop = false;
            }
            return isUndisturbed();
        }

        private synchronized boolean isUndisturbed() {
            return (excusesStop || !isStopping) && !timeLeft().isZero();
        }

        /** How long you still lead without a renewal, also after a request to stop. Zero after a loss. */
        public Duration remaining() {
            hasAsked = true;
            return timeLeft();
        }

        /** Unlike {@link #remaining}, this is not for the work. */
        synchronized Duration timeLeft() {
            return isClosed || lost.hasHappened() ? Duration.ZERO : Duration.ofNanos(Math.max(0, grant.until() - System.nanoTime()));
        }

        /** The fencing token. */
        public synchronized long token() {
            return grant.token();
        }

        /** Completes when you should finish your work: the server asks for it, the client shuts down, or the lock is lost. Each call returns a new future. */
        public CompletableFuture<Void> stopping() {
            hasAsked = true;
            excusesStop = false;
            return stopping.future();
        }

        /** Completes when you no longer lead, also after {@link #close}. Stop at once. Each call returns a new future. */
        public CompletableFuture<Void> lost() {
            hasAsked = true;
            return lost.future();
        }

        /** Tells the watchdog that the work is alive. This only notes the time, so you can call it for each event. */
        public void progress() {
            reports.progress();
        }

        /** Says that the work has failed, and asks it to stop. Everybody who may read the lock can read {@code message}. */
        public void fail(String message) {
            reports.fail(String.valueOf(message));
            askToStop();
        }

        @Override
        public void close() throws IOException {
            end();
        }

        private void end() {
            excusesStop = false;
            settle("unknown");
            isClosed = true;
            lines.cancelReader();
            reports.end(lines);
            lines.close();
            open.remove(this);
            closed.complete(null);
            // Last, because a callback may call System.exit, which waits for a shutdown hook that waits for us.
            askToStop();
            lost.happen(Runnable::run);
        }

        /** Closes this before any work has begun. */
        private void giveUp() {
            if (session == null || reports.hasBegun() || lines.hasEnded()) {
                end();
                return;
            }
            // This is no daemon, so that the JVM waits for it after the end of main.
            var thread = Thread.ofPlatform().name("leasewarden").daemon(false).start(() -> {
                try {
                    reports.withdraw(session);
                } finally {
                    end();
                }
            });
            try {
                // System.exit would not wait.
                thread.join(WITHDRAWAL);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }

        /** Whether nobody has asked the work to stop, and it has never asked whether it should. */
        boolean isUnquestioned() {
            return !hasAsked && isUndisturbed() && !Thread.currentThread().isInterrupted();
        }

        /** Sets the outcome, unless the work has failed, or was asked to stop. */
        private synchronized void settle(String outcome) {
            if (grant == null || reports.isSettled()) {
                return;
            }
            if (timeLeft().isZero()) {
                wasLost = true;
                reports.fail("lost the lock");
                // If this process was paused, the work may notice the end before the thread that reads the lines.
                lose("the lock was not renewed in time");
            }
            var isCutShort = outcome.equals("stopped") || !isUndisturbed() || Thread.currentThread().isInterrupted();
            wasStopped = isCutShort && !reports.hasFailed();
            // No replica repeats this run. After a request from the server alone, only the server knows whether that is a failure.
            if (kind == Kind.JOB && wasStopped && (isShutDown() || !isStopping)) {
                reports.fail("interrupted by a shutdown");
            }
            reports.settle(isCutShort ? "stopped" : outcome);
        }

        /** Runs the work, and closes this with its outcome. */
        <E extends Exception> Turns.Ending perform(Work<E> work) throws E, IOException {
            worker = Thread.currentThread();
            try {
                Kind.runAsOuter(work, this);
                var ending = reports.hasFailed() ? Turns.Ending.FAILED : isUndisturbed() ? Turns.Ending.RETURNED : Turns.Ending.STOPPED;
                settle("finished");
                return ending;
            } catch (Throwable e) {
                // Work that joins a cancelled future gets a CancellationException. That is a usual way to stop, and otherwise a failure.
                if (!(e instanceof InterruptedException || e instanceof CancellationException && !isValid())) {
                    // The text of an exception may have the user's data.
                    reports.fail(e.getClass().getName());
                }
                settle("stopped");
                throw e;
            } finally {
                close();
            }
        }

        /** Returns false if somebody asks for a stop before the work can begin. */
        private boolean awaitElection(LeadOptions options) throws IOException, InterruptedException {
            var first = nextGrant(firstLineLimit(options));
            for (var isOutage = false; first == null; ) {
                // Once for each outage of the store. The detail may have times, and so differ in each line.
                var detail = Json.text(lastLine, "detail");
                if (detail != null && !isOutage) {
                    LOG.warn(cannotLead(stream, detail) + ". Trying again");
                }
                isOutage = detail != null;
                first = nextGrant(SILENCE);
            }
            // If the server has read the request late, all grants of this connection are short by that time.
            var granted = System.nanoTime();
            while (first == null || !first.isValid()) {
                if (System.nanoTime() - granted >= SILENCE.toNanos()) {
                    throw new IOException("the server's grants arrive too late");
                }
                first = nextGrant(SILENCE);
            }
            synchronized (this) {
                grant = first;
                if (isStopping) {
                    return false;
                }
            }
            reports.begin(lastLine, timeLeft());
            // After the first report, the minimum hold keeps all other replicas from this run, so it must begin despite a shutdown.
            return options.hasMinHold() ? !timeLeft().isZero() : isUndisturbed();
        }

        /** Reads one line. Returns null if it grants nothing. */
        private Grant nextGrant(Duration limit) throws IOException, InterruptedException {
            var line = lines.next(limit);
            lastLine = line;
            var event = Json.text(line, "event");
            if (event == null || event.equals("ended")) {
                if (grant == null) {
                    lines.finish(Reports.deadlineIn(Reports.DEADLINE_MS));
                }
                throw server.refusal(lines.status(), line);
            } else if (event.equals("stopping")) {
                signalStop();
            } else if (!event.equals("leading")) {
                return null;
            }
            return Grant.parse(line, lines.sentAt(Json.number(line, "sent_ms")));
        }

        private void follow() {
            try {
                while (true) {
                    extend(nextGrant(timeLeft()));
                }
            } catch (IOException | InterruptedException | RuntimeException e) {
                if (!isClosed) {
                    lose(e);
                }
            }
        }

        private synchronized void extend(Grant next) throws IOException {
            // This process was paused. The work may have seen the end, so the leadership must not come back.
            if (!grant.isValid()) {
                throw new IOException("the lock was not renewed in time");
            }
            if (next != null) {
                grant = next;
            }
        }

        private synchronized void lose(Object reason) {
            var isFirst = lost.happen(Leasewarden::startDaemon);
            askToStop();
            if (isFirst) {
                LOG.warn("no longer leading " + Json.quote(stream) + ": " + reason);
            }
        }

        /** A job that has not seen the shutdown, and returns, has finished. */
        private synchronized void noteShutdown() {
            excusesStop &= kind == Kind.JOB;
            signalStop();
        }

        synchronized void askToStop() {
            excusesStop = false;
            signalStop();
        }

        private synchronized void signalStop() {
            if (grant == null) {
                lines.wake();
            } else if (!isStopping) {
                // A callback may wait for the work, and must hold up neither the renewals nor the callbacks of others.
                stopping.happenIn(Leasewarden::startDaemon);
            }
            isStopping = true;
        }
    }

    /** Waits until this process leads the stream, with a TTL of 15 s. */
    public Leadership lead(String stream) throws IOException, InterruptedException {
        return lead(stream, LeadOptions.defaults());
    }

    /** Waits until this process leads the stream. An interrupt ends the wait, and so does {@link #shutdown}, with a CancellationException. */
    public Leadership lead(String stream, LeadOptions options) throws IOException, InterruptedException {
        return leadAs(Kind.SERVICE, stream, options);
    }

    Leadership leadAs(Kind kind, String stream, LeadOptions options) throws IOException, InterruptedException {
        if (options.restart) {
            throw new IllegalArgumentException("restart is only for leadUntilShutdown. Leave it out");
        }
        return compete(kind, Objects.requireNonNull(stream, "stream"), options);
    }

    private Leadership compete(Kind kind, String stream, LeadOptions options) throws IOException, InterruptedException {
        var begun = System.nanoTime();
        LongSupplier millisLeft = () ->
                options.wait == null ? Long.MAX_VALUE : Math.max(0, options.wait.minusNanos(System.nanoTime() - begun).toMillis());
        var reported = "";
        var isRepeat = false;
        while (!isShutDown()) {
            var request = server.request(stream, "/lead", options.json(millisLeft.getAsLong()));
            var leadership = new Leadership(stream, kind, kind.announce(request).header(Reports.HEADER, "outcome"));
            open.add(leadership);
            var leads = false;
            try {
                if (!isShutDown() && leadership.awaitElection(options)) {
                    leadership.lines.readLater(leadership.timeLeft(), leadership::follow);
                    leads = true;
                    return leadership;
                }
                if (millisLeft.getAsLong() == 0) {
                    throw new LockException(503, "stopping", "asked to stop before the work began");
                }
            } catch (IOException e) {
                var lines = leadership.lines;
                if (!isRepeat && lines.status() != 200 && !isShutDown() && server.reconnectsAfter(e, lines.http)) {
                    isRepeat = true;
                    continue;
                }
                var isOver = millisLeft.getAsLong() == 0 && !isShutDown();
                if (e instanceof LockException refusal && (isOver || !PASSING.contains(refusal.status))) {
                    throw e;
                }
                var text = cannotLead(stream, e);
                if (isOver) {
                    throw new LockException(503, "unknown", text + ". Is `leasewarden serve` running?");
                }
                if (!isShutDown() && !text.equals(reported)) {
                    reported = text;
                    LOG.warn(text + ". Trying again");
                }
            } finally {
                if (!leads) {
                    leadership.giveUp();
                }
            }
            isRepeat = false;
            shutdown.await(Math.min(Turns.PAUSE_MILLIS, millisLeft.getAsLong()), TimeUnit.MILLISECONDS);
        }
        throw new CancellationException("the client was shut down before it could lead");
    }

    /** A server that stood still could grant a job after the hold of another replica's run, and the job would run twice. */
    private static Duration firstLineLimit(LeadOptions options) {
        if (!options.hasMinHold() || !Duration.ZERO.equals(options.wait)) {
            return SILENCE;
        }
        return Duration.ofMillis(Math.clamp(options.minHold.toMillis() / 2, SHORTEST_SILENCE.toMillis(), SILENCE.toMillis()));
    }

    private String cannotLead(String stream, Object reason) {
        return "cannot lead " + Json.quote(stream) + " through " + server.url + ": " + reason;
    }

    /** Waits until this process leads, runs {@code work}, and releases the lock. An exception is reported as a failure, with its type only. */
    public <E extends Exception> void leadOnce(String stream, LeadOptions options, Work<E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        lead(stream, options).perform(work);
    }

    /**
     * Waits for the lock as {@link #lead(String, LeadOptions)} does, runs {@code work}, releases the lock, and returns the work's result.
     * An exception of {@code work} comes first. The lock is not reentrant: a thread that already holds it gets the code "held" at once.
     * The server's request to stop counts only if the work has got false from {@code isValid}, or has called {@code stopping}.
     *
     * <p>If the result is a future or a CompletionStage, or a collection, map or array of those, the lock is kept until all are done, or it is
     * lost. Their first exception is thrown, a checked one inside a CompletionException. A Stream with a step such as {@code map} is refused,
     * and so is a process or a thread that still runs.
     *
     * @throws LockException with the code "interrupted" if the lock was lost, or the work was asked to stop or has called
     *     {@link Leadership#fail}. With any other code, the work never began
     */
    public <T, E extends Exception> T withLock(String name, LeadOptions options, WorkWithResult<T, E> work)
            throws E, IOException, InterruptedException {
        return PlainLock.run(this, name, options, work);
    }

    /** Like {@link #withLock}, for work without a result. An overload would make {@code lock -> migrate()} ambiguous. */
    public <E extends Exception> void runWithLock(String name, LeadOptions options, Work<E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        withLock(name, options, leadership -> {
            work.run(leadership);
            return null;
        });
    }

    /**
     * Runs {@code work} unless another replica runs this job, or has begun it within {@link LeadOptions#minHold}. Returns whether it ran.
     * Call this from the scheduler of each replica, and choose about half the time between two runs. An exception of {@code work} is
     * reported as a failure, and thrown. A job that returns without having seen a request to stop has finished, also after a shutdown.
     *
     * @throws LockException with the code "interrupted" if the job has lost its lock, or has seen a request to stop: it has got false from
     *     {@code isValid}, has called {@code stopping}, or returns from an interrupted thread. With any other code, the work never began
     */
    public <E extends Exception> boolean runJob(String stream, LeadOptions options, Work<E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        if (options.minHold == null) {
            throw new IllegalArgumentException(
                    "runJob needs minHold, or each replica runs a short job. Choose about half the time between two runs");
        }
        if (options.wait != null) {
            throw new IllegalArgumentException("runJob never waits. Leave out waitAtMost, or use leadOnce");
        }
        Leadership leadership;
        try {
            leadership = leadAs(Kind.JOB, stream, options.waitAtMost(Duration.ZERO));
        } catch (CancellationException e) {
            return false;
        } catch (LockException e) {
            if (e.code.equals("held")) {
                return false;
            }
            throw e;
        }
        leadership.perform(work);
        if (leadership.wasLost || leadership.wasStopped) {
            var event = leadership.wasLost ? " has lost its lock" : " was stopped";
            throw new LockException(409, "interrupted",
                    "the job " + Json.quote(stream) + event + ", so it may be unfinished. Check that before you let it run again");
        }
        return true;
    }

    /**
     * Runs {@code work} each time this process leads, until {@link #shutdown} or an interrupt. Without {@link LeadOptions#restart}, an
     * exception of {@code work} ends it too.
     *
     * @throws IllegalStateException also with {@code restart}, if the first turn returns within a second, has no minimum hold, and has
     *     never asked whether it still leads
     */
    public <E extends Exception> void leadUntilShutdown(String stream, LeadOptions options, Work<E> work)
            throws E, IOException, InterruptedException {
        Objects.requireNonNull(work, "work");
        if (options.wait != null) {
            throw new IllegalArgumentException("leadUntilShutdown waits without a limit. Leave out waitAtMost, or use leadOnce");
        }
        var turns = new Turns(Objects.requireNonNull(stream, "stream"), options);
        while (!isShutDown()) {
            Leadership leadership = null;
            try {
                leadership = compete(Kind.SERVICE, stream, options);
                turns.end(leadership.perform(held -> turns.run(work, held)));
            } catch (Throwable e) {
                if (leadership == null && e instanceof CancellationException) {
                    return;
                }
                if (e instanceof InterruptedException || !turns.survives(e, isShutDown())) {
                    throw e;
                }
            }
            var pause = turns.rest();
            // Even a wait for no time would throw after an interrupt that the work has handled.
            if (pause > 0) {
                shutdown.await(pause, TimeUnit.MILLISECONDS);
            }
        }
    }

    /** Ends all waits for a leadership, and asks all leaders to stop. Returns at once. */
    public void shutdown() {
        shutdown.countDown();
        open.forEach(Leadership::noteShutdown);
    }

    /**
     * Shuts down, and waits until all leaderships are closed. In a shutdown hook, this lets your work finish after SIGTERM. The work must
     * then not call {@code System.exit}, which waits for the hook. Inside the work, this only shuts down.
     */
    @Override
    public void close() {
        shutdown();
        if (open.stream().noneMatch(leadership -> leadership.worker == Thread.currentThread())) {
            open.forEach(leadership -> leadership.closed.join());
        }
    }

    /** Takes the lock. Throws a {@link LockException} if another instance holds it. */
    public Grant acquire(String stream, String instance, Duration ttl) throws IOException, InterruptedException {
        return hold(stream, "/acquire", instance, LeadOptions.checkedTtl("ttl", ttl), TIMEOUT);
    }

    /** Extends the lock. Call this every third of the TTL. It waits at most {@code limit} for an answer. */
    public Grant renew(String stream, String instance, Duration ttl, Duration limit)
            throws IOException, InterruptedException {
        return hold(stream, "/renew", instance, ttl, limit);
    }

    /** Frees the lock, if the instance holds it. */
    public void release(String stream, String instance) throws IOException, InterruptedException {
        release(stream, instance, TIMEOUT);
    }

    void release(String stream, String instance, Duration limit) throws IOException, InterruptedException {
        server.send(stream, "/release", "{\"instance\":" + Json.quote(instance) + "}", limit);
    }

    /** Reads the lock, as JSON. Get its fields with {@link #text}. */
    public String read(String stream) throws IOException, InterruptedException {
        return server.send(stream, "", null, Duration.ofSeconds(15));
    }

    /** A field of a JSON object, or null. */
    public static String text(String json, String field) {
        return Json.text(json, field);
    }

    /** Takes the lock for a job that ends within {@code ttl}, with {@link #endJob}. */
    void beginJob(String stream, String instance, Duration ttl) throws IOException, InterruptedException {
        hold(stream, "/acquire", instance, ttl, TIMEOUT, Reports.HEADER, "outcome, never-renews");
    }

    /** Reports the job as finished, and frees its lock after {@code holdMillis}. */
    void endJob(String stream, String instance, long holdMillis, Duration limit) throws IOException, InterruptedException {
        server.send(stream, "/end", "{\"instance\":" + Json.quote(instance) + ",\"outcome\":\"finished\",\"hold_ms\":" + holdMillis + "}", limit);
    }

    private Grant hold(String stream, String action, String instance, Duration ttl, Duration limit, String... header)
            throws IOException, InterruptedException {
        var sent = System.nanoTime(); // count the time from before the request
        var claim = "{\"instance\":" + Json.quote(instance) + ",\"ttl_ms\":" + ttl.toMillis() + "}";
        var reply = server.send(stream, action, claim, limit, header);
        if (!reply.contains("\"valid_ms\":")) {
            throw server.refusal(200, reply);
        }
        return Grant.parse(reply, sent);
    }

    private boolean isShutDown() {
        return shutdown.getCount() == 0;
    }

    static void startDaemon(Runnable task) {
        Thread.ofPlatform().name("leasewarden").daemon().start(task);
    }
}
