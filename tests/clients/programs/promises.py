"""The promises of the client for threads. See ../promises.rs."""

import asyncio
import os
import re
import sys
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from threading import Event, Timer

from checks import URL, Panic, ask, has_outcomes, logged, promise, raises, said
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
    ]
    if sys.version_info >= (3, 11):
        cases.append((BaseExceptionGroup("", [Panic()]), BaseExceptionGroup))  # noqa: F821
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
    ]
    if sys.version_info >= (3, 11):
        group = BaseExceptionGroup  # noqa: F821
        cases.append((group("", [group("", [KeyboardInterrupt()])]), "stopped"))
        cases.append((group("", [KeyboardInterrupt(), KeyError()]), "failed BaseExceptionGroup"))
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

    shutdown = Event()
    assert run_job(stream, lambda _: None, min_hold=0)
    logged("the job", 0)
    for action in "lose", "stop", "shutdown":
        assert run_job(stream, partial(work, action), min_hold=0, shutdown=shutdown)
    assert not run_job(stream, partial(throw, Panic()), min_hold=0, shutdown=shutdown)
    has_outcomes(stream, "finished", "failed lost the lock", "stopped", "stopped")
    logged("has lost its lock")
    logged("was stopped", 2)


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
