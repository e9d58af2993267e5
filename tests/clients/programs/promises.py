"""The promises of the client for threads. See ../promises.rs."""

import asyncio
import os
import re
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import timedelta
from functools import partial
from threading import Event, Thread, Timer

from checks import SHUT_DOWN, URL, Panic, ask, has_outcomes, logged, promise, raises, said
from leasewarden import Cancelled, Leadership, LockError, lead, lead_until_shutdown, run_job


def throw(error: BaseException, leadership: Leadership) -> None:
    raise error


def fails(errors: list[BaseException], shutdown: Event) -> Callable[[Leadership], None]:
    return lambda leadership: throw(errors.pop(0), leadership) if errors else shutdown.set()


@promise
def a_job_says_why_it_waits_and_outlasts_a_silent_store(stream: str) -> None:
    assert run_job("silent", lambda _: None, min_hold=60)
    logged('the store of "silent" is silent', 2)


@promise
def whatever_is_no_exit_or_cancellation_is_a_failure(stream: str) -> None:
    cases: list[tuple[BaseException, type[BaseException]]] = [
        (Panic(), Panic),
        (asyncio.CancelledError(), asyncio.CancelledError),
        (GeneratorExit(), RuntimeError),
        (BaseExceptionGroup("", [Panic()]), BaseExceptionGroup),
    ]
    for error, kind in cases:
        name, failed, shutdown = stream + kind.__name__, f"failed {kind.__name__}", Event()
        with raises(kind):
            run_job(name, partial(throw, error), min_hold=0)
        with raises(kind):
            lead_until_shutdown(name, partial(throw, error), shutdown=shutdown)
        lead_until_shutdown(name, fails([error], shutdown), restart=True, shutdown=shutdown)
        has_outcomes(name, failed, failed, failed, "stopped")
        logged(f"{name}' has failed", 2)
    with raises(Panic), lead(stream):
        raise Panic
    has_outcomes(stream, "failed Panic")


@promise
def restart_never_swallows_an_exit(stream: str) -> None:
    cases: list[tuple[BaseException, str]] = [
        (KeyboardInterrupt(), "stopped"),
        (type("GreenletExit", (BaseException,), {})(), "stopped"),
        (SystemExit(143), "stopped"),
        (SystemExit(0), "unknown"),
        (SystemExit(3), "failed SystemExit"),
        (BaseExceptionGroup("", [BaseExceptionGroup("", [KeyboardInterrupt()])]), "stopped"),
        (BaseExceptionGroup("", [KeyboardInterrupt(), KeyError()]), "failed BaseExceptionGroup"),
    ]
    for error, _ in cases:
        with raises(type(error)):
            lead_until_shutdown(stream, partial(throw, error), restart=True, shutdown=Event())
    has_outcomes(stream, *(outcome for _, outcome in cases))
    logged("no longer competes", sum("failed" in outcome for _, outcome in cases))


@promise
def a_job_that_is_stopped_or_loses_its_lock_says_so(stream: str) -> None:
    def work(action: str, leadership: Leadership) -> None:
        shutdown.set() if action == "shutdown" else ask(stream, action)
        leadership.stopping.wait()

    def complains(leadership: Leadership) -> None:
        leadership.fail("no disk")
        assert not leadership.is_valid()

    shutdown = Event()
    assert run_job(stream, lambda _: None, min_hold=0)
    assert run_job(stream, complains, min_hold=0)
    for action, text in ("lose", "has lost its lock"), ("stop", "was stopped"), ("shutdown", "was stopped"):
        with raises(LockError, text):
            run_job(stream, partial(work, action), min_hold=0, shutdown=shutdown)
    assert not run_job(stream, partial(throw, Panic()), min_hold=0, shutdown=shutdown)
    has_outcomes(stream, "finished", "failed no disk", "failed lost the lock", "stopped", SHUT_DOWN)
    logged("the job", 0)


@promise
def an_exit_fails_a_job_only_if_it_is_a_shutdown(stream: str) -> None:
    shutdown = Event()

    def exits_on_request(leadership: Leadership) -> None:
        shutdown.set()
        sys.exit(0)

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    cases: list[tuple[Callable[[Leadership], object], type[BaseException], str]] = [
        (partial(throw, SystemExit(0)), SystemExit, "unknown"),
        (partial(throw, SystemExit(143)), SystemExit, SHUT_DOWN),
        (partial(throw, KeyboardInterrupt()), KeyboardInterrupt, SHUT_DOWN),
        (lambda _: signal.raise_signal(signal.SIGTERM), SystemExit, SHUT_DOWN),
        (exits_on_request, SystemExit, SHUT_DOWN),
    ]
    for number, (work, kind, outcome) in enumerate(cases):
        with raises(kind):
            run_job(f"{stream}{number}", work, min_hold=0, shutdown=shutdown)
        has_outcomes(f"{stream}{number}", outcome)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


@promise
def a_shutdown_never_uses_up_a_run_in_silence(stream: str) -> None:
    def shut_down(name: str, after: str, then: str, pause: float) -> None:
        while not ask(name, after):
            time.sleep(0.02)
        shutdown.set()
        time.sleep(pause)
        # The client may have seen the shutdown, and closed its connection.
        with suppress(OSError):
            ask(name, then)

    shutdown, runs = Event(), list[Leadership]()
    Thread(target=shut_down, args=("waits-job", "bodies", "grant", 0)).start()
    assert not run_job("waits-job", runs.append, min_hold=60, shutdown=shutdown)
    assert not runs and not ask("waits-job", "begins")

    shutdown = Event()
    Thread(target=shut_down, args=("slow-job", "begins", "resume", 0.5)).start()
    assert run_job("slow-job", runs.append, min_hold=60, shutdown=shutdown) and runs


@promise
def only_work_that_returns_at_once_without_a_look_is_refused(stream: str) -> None:
    def twice(first: Callable[[Leadership], object], min_hold: float = 0) -> None:
        shutdown = Event()
        turns: list[Callable[[Leadership], object]] = [first, lambda _: None, lambda _: shutdown.set()]
        lead_until_shutdown(stream, lambda held: turns.pop(0)(held), min_hold=min_hold, shutdown=shutdown)

    with ThreadPoolExecutor(6) as pool:
        firsts: list[Callable[[Leadership], object]] = [
            lambda held: held.is_valid(),
            lambda held: held.remaining(),
            lambda held: held.stopping,
            lambda held: held.lost,
            lambda _: time.sleep(1.1),
        ]
        calls = [pool.submit(twice, first) for first in firsts] + [pool.submit(twice, lambda _: None, 60)]
    for call in calls:
        call.result()


@promise
def l_nobody_can_undo_a_stop_or_a_loss(stream: str) -> None:
    with lead(stream) as leadership:
        for action, event in ("stop", leadership.stopping), ("lose", leadership.lost):
            ask(stream, action)
            event.wait()
            event.clear()
            assert event.is_set() and not leadership.is_valid()
        assert not leadership.remaining()
    logged("`clear` does nothing")


@promise
def l_a_failure_leaves_a_shared_shutdown_alone(stream: str) -> None:
    shutdown = Event()
    with lead(stream + "2", shutdown=shutdown) as other, lead(stream, shutdown=shutdown) as leadership:
        leadership.fail("no disk")
        assert leadership.stopping.is_set() and leadership.remaining() and other.is_valid()
    has_outcomes(stream, "failed no disk")


@promise
def the_options_reach_the_server(stream: str) -> None:
    os.environ["LEASEWARDEN_URL"] = "no address"
    with lead(stream, url=URL), lead(stream, timedelta(minutes=1), watchdog=2, min_hold=3, url=URL):
        os.environ["LEASEWARDEN_URL"] = URL
    with raises(ValueError, "must look like"), lead(stream, url=""):
        pass
    assert ask(stream, "bodies") == "ttl_ms=15000,min_hold_ms=3000 ttl_ms=60000 watchdog_ms=2000,"


@promise
def a_shutdown_ends_the_wait_with_cancelled(stream: str) -> None:
    shutdown = Event()
    Timer(0.2, shutdown.set).start()
    with raises(Cancelled), lead("waits", shutdown=shutdown):
        pass


@promise
def restart_doubles_its_pause_and_outlasts_a_denial_but_not_a_mistake(stream: str) -> None:
    shutdown = Event()
    with raises(LockError):
        lead_until_shutdown("wrong", fails([], shutdown), restart=True, shutdown=shutdown)
    lead_until_shutdown("denied", fails([KeyError(), KeyError()], shutdown), 600, restart=True, shutdown=shutdown)
    first, second, third = map(float, re.findall(r"again in (\S+) s", " ".join(said)))
    assert 0.5 <= first <= 1 <= second <= 2 <= third <= 4, said


print("all kept")
