//! Wrong arguments of each kind: a unit, a type, the name of an option, and an async function where a plain one belongs, or the reverse.
//! Each row has a call, and the beginning of an error or a warning that it must cause. An empty text means that the call is right.

use leasewarden_harness::{Standstill, command};

use crate::{
    client::{Client, Program, installed, java},
    server::Server,
};

const PYTHON: &str = r#"
run_job("a", plain, ttl=600, min_hold=43200)                         =>
run_job("a", plain, ttl=600, min_hold=timedelta(seconds=15000))      =>
run_job("b", plain, ttl=15000, min_hold=0)                           => warning: ttl=15000 is in seconds, and means 4:10:00. Did you mean ttl=15?
run_job("a", plain, ttl=600, min_hold=30000)                         => warning: min_hold=30000
run_job("a", plain, ttl=600, min_hold=0, watchdog=60000)             => warning: watchdog=60000
acquire("c", "me", 30000)                                            => warning: ttl=30000
lead("d", "15").__enter__()                                          => throws: ttl must be a number of seconds
lead("d", wait=False).__enter__()                                    => throws: wait must be a number of seconds
lead("d", wait=-1).__enter__()                                       => throws: wait must be finite
lead("d", min_hold=float("nan")).__enter__()                         => throws: min_hold must be finite
lead("d", ttl_ms=15000).__enter__()                                  => 'ttl_ms'
lead("d") is None                                                    => the call needs `with`
bool(lead("d"))                                                      => throws: `if` does not take a lock
run_job("d", plain)                                                  => 'min_hold'
run_job(plain, "d", min_hold=0)                                      => throws: stream must be a string
run_job("d", None, min_hold=0)                                       => throws: work must be a function
run_job("d", lambda: 1, min_hold=0)                                  => throws: work must take one argument
run_job("d", generator, min_hold=0)                                  => throws: work must not be a generator
run_job("a", coroutine, min_hold=0)                                  => throws: work is an async function
run_job("e", lambda l: coroutine(l), ttl=600, min_hold=0)            => throws: work is an async function
run_job("h", lambda l: generator(l), ttl=600, min_hold=0)            => throws: the function of the lock 'h' has returned a generator
run_job("i", lambda l: map(plain, [l]), ttl=600, min_hold=0)         => throws: the function of the lock 'i' has returned a lazy iterator
run_job("m", lambda l: Popen(["true"]), ttl=600, min_hold=0)         => throws: the function of the lock 'm' has returned a process
lock("n", 600)(lambda: [current_thread()])()                         => throws: the function of the lock 'n' has returned a process or a thread
run_job("o", lambda l: (p := Popen(["true"]), p.wait()), ttl=600, min_hold=0) =>
lead_until_shutdown("l", lambda l: generator(l), 600, restart=True, shutdown=stop) => throws: the function of the lock 'l'
lead("j", 600)(plain)(None)                                          =>
lock("k", 600)(lambda: (row for row in [1]))()                       => warning: the function of the lock 'k' has returned a generator
lead("d")(coroutine)                                                 => throws: `leasewarden.lead` is not for async code
lead("d")(generator)                                                 => throws: a lock cannot decorate a generator
lead("d").is_valid()                                                 => Use `with lead(...) as leadership`
lead_until_shutdown("a", coroutine, restart=True, shutdown=stop)     => throws: work is an async function
lead_until_shutdown("d", plain, shutdown=True)                       => throws: shutdown must be an Event
lead_until_shutdown("d", plain, restart="no", shutdown=stop)         => throws: restart must be True or False
stop.set() or run_job("g", lambda l: 1 / 0, min_hold=0, shutdown=stop)         =>
call(lambda: run_job("a", plain, ttl=600, min_hold=0))               => warning: leading 'a' blocks the event loop
"#;

const ASYNCIO: &str = r#"
aio.run_job("a", lambda l: coroutine(l), ttl=600, min_hold=3600)     =>
enter(aio.lead_in_background("a", coroutine))                        =>
enter(aio.lead_in_background("a", coroutine, 15000))                 => warning: ttl=15000
enter(aio.lead_in_background("a", coroutine, "15s"))                 => throws: ttl must be a number of seconds
enter(aio.lead_in_background("a", coroutine, url="tcp://x"))         => throws: the server's address
enter(aio.lead_in_background("a", coroutine, watchdog_ms=60000))     => 'watchdog_ms'
enter(aio.lead_in_background("a", plain))                            => throws: work (plain) is not an async function
stop.set() or aio.lead_until_shutdown("a", plain, shutdown=stop)     => throws: work (plain) is not an async function
bool(aio.lead_in_background("a", coroutine))                         => the call needs `async with`
aio.run_job("b", lambda l: plain(l), ttl=600, min_hold=0)            => throws: work is not an async function
aio.run_job("d", lambda l: returns(coroutine(l)), ttl=600, min_hold=0) => throws: the function of the lock 'd' has returned a coroutine
aio.lead("e", 600)(coroutine)(None)                                  =>
aio.lead("g", 600)(returns)(generator(None))                         => throws: the function of the lock 'g' has returned a generator
aio.lead("e")(plain)                                                 => throws: `aio.lead` needs `async with`, or an async function
aio.lead("e")(generator)                                             => throws: a lock cannot decorate a generator
aio.lead_until_shutdown("a", None, shutdown=stop)                    => error: cannot lead 'a': work must be a function
aio.lead_until_shutdown("c", awaits_a_cancelled_task_once, 600, restart=True, shutdown=stop) => error: the work of 'c' has failed
cancels_work_that_raises(Cancelled())                                => cancelled: True
cancels_work_that_raises(KeyError())                                 => during the shutdown cancelled: True
"#;

const NODE: &str = r#"
runJob("a", plain, { ttlMs: 600000, minHoldMs: 3600000 })            =>
runJob("a", plain, { ttlMs: 600000, minHoldMs: 30 })                 => throws: minHoldMs must be at least 500 milliseconds, but is 30
lead("a", { ttlMs: 600000, waitMs: 5 })                              => warning: waitMs is in milliseconds
lead("a", { ttlMs: 15, waitMs: 0 })                                  => throws: ttlMs must be at least 500 milliseconds, but is 15. Did you mean ttlMs: 15000?
lead("a", { ttlMs: 600, waitMs: 0 })                                 => warning: ttlMs is in milliseconds, and is only 600
withLock("a", plain, 30)                                             => throws: the options of withLock must be an object
leadOnce("a", plain, { minHold: 30000 })                             => throws: leadOnce has no option "minHold"
lead("a", { ttlMs: "15s" })                                          => throws: ttlMs must be a number of milliseconds
lead("a", { waitMs: false })                                         => throws: waitMs must be a number of milliseconds
lead("a", { signal: new AbortController() })                         => throws: signal must be an AbortSignal
leadOnce("b", plain, { ttl: 15, ttlMs: 600000 })                     => throws: leadOnce has no option "ttl"
leadOnce("c", plain, new AbortController().signal)                   => throws: the options of leadOnce must be an object, such as { signal }
leadUntilShutdown("a", plain, { waitMs: 0, signal: AbortSignal.abort() }) => throws: leadUntilShutdown has no option "waitMs"
leadUntilShutdown("a", plain, { restart: "false" })                  => throws: restart must be true or false
leadUntilShutdown(7, plain, { restart: true })                       => throws: the stream's name must be a string
runJob("a", plain, { minHold: 30000 })                               => throws: runJob has no option "minHold"
runJob("a", plain)                                                   => throws: runJob needs the option minHoldMs
runJob("a", (async () => {})(), { minHoldMs: 0 })                    => throws: work must be a function
runJob("a", async function* () {}, { minHoldMs: 0 })                 => throws: work must not be a generator
runJob("e", () => (function* () {})(), { ttlMs: 600000, minHoldMs: 0 }) => throws: the lock "e" cannot cover the generator
leadOnce("f", () => (async function* () {})(), { ttlMs: 600000 })    => throws: the lock "f" cannot cover the generator
runJob("k", () => spawn("true"), { ttlMs: 600000, minHoldMs: 0 })    => throws: the lock "k" cannot cover the process
withLock("l", () => new Promise((end, _, child = spawn("true")) => child.on("exit", () => end(child))), { ttlMs: 600000 }) =>
withLock("g", () => [1].map(async () => {}), { ttlMs: 600000 })      =>
leadUntilShutdown("j", () => (function* () {})(), { ttlMs: 600000, restart: true }) => throws: the lock "j" cannot cover the generator
leadOnce("h", () => Promise.all([1].map(async () => {})), { ttlMs: 600000 }) =>
withLock("i", (held) => held.fail("no"), { ttlMs: 600000 })          => throws: the lock "i" was released after a failure
leadOnce("d", () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 16000)) => warning: no longer leading "d"
lead("a", 15000)                                                     => throws: the options of lead must be an object
lead("a", async () => {})                                            => Did you mean leadOnce?
"#;

/// The compiler refuses wrong types and names.
const JAVA: &str = r#"
right                          =>
ttl in the wrong unit          => warning: the ttl is PT4H10M
short ttl                      => throws: ttl must be at least 500 ms, but is 15 ms
short hold                     => throws: minHold must be at least 500 ms, but is 30 ms
negative wait                  => throws: waitAtMost must not be negative
no ttl                         => throws: ttl
no work                        => throws: work
no hold                        => throws: runJob needs minHold
a job that restarts            => throws: restart is only for leadUntilShutdown
a loop that gives up           => throws: leadUntilShutdown waits without a limit
async work                     => warning: the work of "c" has returned while this process leads
a future as the result         =>
a running thread as the result => throws: the lock "k" cannot cover the process or thread
a map with a failed future     => throws: no disk
a Stream as the result         => warning: the lock "h" cannot cover the Stream
a Stream with a step as the result => throws: the lock "i" cannot cover the Stream
a wrapped interrupt            => throws: interrupted
an interrupt that the work handles =>
lockAtLeastFor without a unit  => throws: lockAtLeastFor of "d" must be at least 100 ms, but is 30 ms
lockAtMostFor without a unit   => throws: lockAtMostFor of "d" must be at least 500 ms, but is 30 ms
"#;

pub(crate) async fn each_wrong_argument_is_named(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let folder = installed(client.language, None);
    let script = |interpreter, file| {
        let mut command = command(interpreter);
        command.arg(folder.join(file)).env("PYTHONUNBUFFERED", "1");
        command
    };
    let class_path = ["leasewarden.jar", "libraries/*", "adapters"].map(|part| folder.join(part));
    let (mut command, table) = match client.program {
        "client.py" => (script("python3", "mistakes.py"), PYTHON),
        "client_asyncio.py" => (script("python3", "mistakes.py"), ASYNCIO),
        "client.mjs" => (script("node", "mistakes.mjs"), NODE),
        _ => (java(&class_path, "Mistakes"), JAVA),
    };
    // The measurement covers all rows, because a report can time out after its own row.
    let standstill = Standstill::watch();
    let mut program = Program::start(command.env("LEASEWARDEN_URL", &server.url));
    for row in table.trim().lines() {
        let (call, expected) = row.rsplit_once(" =>").unwrap();
        program.write(format!("{}\n", call.trim()));
        let said = program.prints("said").await;
        // The clients give a report 2 s, and rightly warn if that is over. No other warning is allowed.
        let is_late = said.starts_with("warning: cannot report")
            && ["timed out", "Timeout", "AbortError"]
                .iter()
                .any(|word| said.contains(word));
        let is_named = if expected.is_empty() {
            said.is_empty() || (is_late && standstill.excuses("a report timed out"))
        } else {
            said.contains(expected.trim())
        };
        assert!(is_named, "{row}\n{said}");
    }
}
