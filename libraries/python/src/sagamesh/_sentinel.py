"""Watches an adapter's connections, as the runtime's sentinel does its own.

After a failover, or behind a firewall that has lost its state, connections may stay open and never answer again. The
sentinel probes the database every second. When its connection falls silent it cuts the others, and ends their sessions
at the server. It also cuts a transaction that has outlived its handler's timeout.

A connection can also fall silent alone, as when a firewall forgets an idle one. A begin waits for no lock, and a pooler
serves its queue in order. So the sentinel cuts a begin that a later probe has overtaken, and the adapter repeats it.

It runs on the event loop of an async adapter, whose connections belong to that loop, and otherwise in a thread.
"""

import asyncio
import logging
import math
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future
from contextlib import asynccontextmanager, nullcontext, suppress
from contextvars import Context
from dataclasses import dataclass
from threading import Lock, Thread
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ._drivers import backend_pid, cut, is_quiet
from ._failures import FailedAfterCommit, Fault, NoConnection, blame, is_pool_timeout, reason
from ._patience import limit
from ._probe import NO_ANSWER, SILENCE_SECONDS, Connect, Finding, Probe, Run, Silence
from ._watch import Watch, current_watch, time_limit

# `drop database` waits five seconds for other sessions, so an application's tests can still drop theirs.
_LINGER_SECONDS = 3
_LINGER_SECONDS_AFTER_HEALTH = 30
_FIRST_ANSWER_SECONDS = 2
# A begin is repeated only once, so a false alarm would now fail its transaction.
_REPEATED_ANSWER_SECONDS = 5
_TICK_SECONDS = 0.25
_HEALTH_SECONDS = 2.5
# The sidecar's health checks come more often, and are the only probes of an idle program.
_IDLE_PROBE_SECONDS = 3

log = logging.getLogger("sagamesh")


@dataclass
class _Seen:
    pid: int | None
    first_at: float
    answered_at: float


class Sentinel:
    """It starts with a transaction or a health check, and ends when there have been none for a while."""

    def __init__(self, connect: Connect, run: Run, *, is_async: bool) -> None:
        self._connect = connect
        self._run = run
        self._is_async = is_async
        self._probe = Probe(connect, run)
        self._finding = Finding()
        self._is_suspect = False
        # When the latest probe with a finding was sent, and when a begin was last cut.
        self._probed_at = self._begin_cut_at = 0.0
        self._lock = Lock()
        self._connections: WeakKeyDictionary[Any, _Seen] = WeakKeyDictionary()
        self._adopted: WeakSet[object] = WeakSet()
        self._watches: set[Watch] = set()
        self._abandoned: list[_Seen] = []
        self._questions: list[Future[Finding]] = []
        self._needed_until = 0.0
        self._shift: _Shift | None = None

    @asynccontextmanager
    async def watch(self) -> AsyncIterator[Watch]:
        """The block of one transaction, which includes the wait for its connection. It judges the block's error."""
        watch = Watch(time_limit.get(), is_direct=lambda: self._probe.is_direct)
        outer = current_watch.get()
        with self._lock:
            self._watches.add(watch)
            self._need(_LINGER_SECONDS)
        current_watch.set(watch)
        try:
            async with asyncio.timeout(None) if self._is_async else nullcontext() as timeout:
                if timeout:
                    watch.give_back = watch.cancel = lambda: timeout.reschedule(0)
                yield watch
        except Exception as error:
            if watch.is_overdue and not isinstance(error, FailedAfterCommit):
                raise watch.overdue() from None
            if watch.is_sent_back:
                self._is_suspect = True
                blame(late := NoConnection(), self._fault_of_wait())
                raise late from None
            blame(error, fault := self._judge(watch, error))
            self._is_suspect |= fault is not Fault.WORK
            raise
        finally:
            current_watch.set(outer)
            watch.release()
            with self._lock:
                self._watches.discard(watch)
                self._needed_until = max(self._needed_until, time.monotonic() + _LINGER_SECONDS)

    def hold(self, connection: Any) -> None:
        """Call it with each connection that leaves the pool, before anything is sent on it."""
        now = time.monotonic()
        watch = current_watch.get()
        with self._lock:
            if connection not in self._connections:
                self._connections[connection] = _Seen(backend_pid(connection), now, 0.0)
            if watch and watch in self._watches and not watch.has_begun:
                watch.connection = connection
                watch.taken_at = now
                watch.asked_at = now

    def has_rested(self, connection: Any, seconds: int) -> bool:
        """Whether `connection` is not known to have answered within `seconds`."""
        with self._lock:
            seen = self._connections.get(connection)
        return seen is None or seen.answered_at < time.monotonic() - seconds

    def needs_ping(self, connection: Any) -> bool:
        """An ORM sends its begin only with the claim, which may wait for a lock. So a ping stands in for it."""
        return self.has_rested(connection, 1) or not is_quiet(connection)

    def answered(self, connection: Any) -> None:
        with self._lock:
            self._connections[connection].answered_at = time.monotonic()
            if (watch := current_watch.get()) and watch.connection is connection:
                watch.asked_at = None

    def adopts(self, pool: object) -> bool:
        """True the first time that it is asked about a pool or an engine."""
        with self._lock:
            is_new = pool not in self._adopted
            self._adopted.add(pool)
        return is_new

    async def examine(self) -> Finding:
        """The result of a new probe, or what is known without it if that takes too long."""
        question: Future[Finding] = Future()
        with self._lock:
            self._questions.append(question)
            self._need(_LINGER_SECONDS_AFTER_HEALTH).wake()
        with suppress(TimeoutError):
            return await asyncio.wait_for(asyncio.wrap_future(question), limit(_HEALTH_SECONDS))
        return self._finding if self._finding.trouble or self._probe.may_be_queued else Finding(NO_ANSWER)

    async def stop(self) -> None:
        with self._lock:
            shift, self._shift = self._shift, None
        if shift:
            await shift.stop()

    def _judge(self, watch: Watch, error: Exception) -> Fault:
        if isinstance(error, FailedAfterCommit):
            return Fault.WORK
        if watch.is_committing:
            watch.saw(error)
        if watch.has_begun or watch.is_down:
            return Fault.OUTAGE if watch.is_down else Fault.WORK
        return self._fault_of_wait() if is_pool_timeout(error) else Fault.OUTAGE

    def _fault_of_wait(self) -> Fault:
        """A pool that cannot connect makes its callers wait too."""
        return Fault.OUTAGE if self._finding.trouble else Fault.BUSY_POOL

    def _need(self, seconds: int) -> "_Shift":
        self._needed_until = max(self._needed_until, time.monotonic() + seconds)
        if not (self._shift and self._shift.is_running()):
            self._probe = Probe(self._connect, self._run)
            self._finding = Finding()
            self._shift = _Shift(self._follow, is_async=self._is_async)
        return self._shift

    async def _follow(self, woken: asyncio.Event) -> None:
        probe = self._probe
        timekeeper = asyncio.create_task(self._keep_time(woken))
        try:
            while True:
                woken.clear()
                with self._lock:
                    if not self._watches and time.monotonic() > self._needed_until:
                        self._shift = None
                        return
                    is_asked = bool(self._questions)
                await self._look(probe)
                await self._pause(woken, _IDLE_PROBE_SECONDS if is_asked else 1)
        finally:
            timekeeper.cancel()
            await probe.hang_up()

    async def _pause(self, woken: asyncio.Event, idle_seconds: int) -> None:
        """Waits for a second, or for up to `idle_seconds` while there is no session to watch or to end."""
        for _ in range(idle_seconds):
            with suppress(TimeoutError):
                async with asyncio.timeout(1):
                    await woken.wait()
            if woken.is_set() or self._watches or self._abandoned:
                return

    async def _keep_time(self, woken: asyncio.Event) -> None:
        while True:
            # An answer that has come before the probe's gets this pause to be read.
            probed_at = self._probed_at
            await asyncio.sleep(_TICK_SECONDS)
            self._cut_unbegun(probed_at)
            with self._lock:
                watches = list(self._watches)
            for watch in watches:
                watch.send_back(self._fault_of_wait())
            for watch in filter(Watch.expire, watches):
                self._abandon(watch.connection)
                woken.set()

    async def _look(self, probe: Probe) -> None:
        began = time.monotonic()
        questions = self._questions.copy()
        stand_in = asyncio.create_task(self._stand_in(probe))
        try:
            finding = await probe.examine()
            if finding and not finding.trouble and self._is_suspect:
                # The pool has failed although this old connection works, so try a new one.
                self._is_suspect = False
                await probe.hang_up()
                finding = await probe.examine()
            self._note(finding, began, questions)
            if finding and not finding.trouble:
                await self._end_sessions(probe)
        except Silence:
            log.warning("the connections to the database have fallen silent; they are replaced")
            # The connections that are made after a begin was cut are the replacements.
            replaced_at = self._begin_cut_at if self._begin_cut_at > began else math.inf
            self._cut_unanswered(min(began + SILENCE_SECONDS / 2, replaced_at))
            if self._probed_at < began:
                self._note(Finding(NO_ANSWER), began, questions)
        finally:
            stand_in.cancel()
            await asyncio.wait([stand_in])

    async def _stand_in(self, late: Probe) -> None:
        """Probes on a new connection while `late` gets no answer, and a begin or a health check waits for that.

        Only good news counts. To give `late` up takes longer, because that cuts transactions which may only be delayed.
        """
        probe = Probe(self._connect, self._run)
        try:
            await asyncio.sleep(limit(1))
            while True:
                with self._lock:
                    is_awaited = bool(self._questions) or any(it.asked_at for it in self._watches)
                if is_awaited and late.is_connected:
                    began = time.monotonic()
                    questions = self._questions.copy()
                    with suppress(Silence):
                        if (finding := await probe.examine()) and not finding.trouble:
                            self._note(finding, began, questions)
                await asyncio.sleep(_TICK_SECONDS * 2)
        finally:
            await probe.hang_up()

    def _note(self, finding: Finding | None, began: float, questions: list[Future[Finding]]) -> None:
        """Takes the result of a probe, and answers the health checks that were waiting when it `began`."""
        with self._lock:
            if finding:
                self._finding = finding
                self._probed_at = max(self._probed_at, began)
            unanswered = [it for it in self._questions if it in questions]
            self._questions = [it for it in self._questions if it not in questions]
        for question in filter(Future.set_running_or_notify_cancel, unanswered):
            question.set_result(self._finding)

    def _cut_unanswered(self, since: float) -> None:
        with self._lock:
            old = [it for it, seen in self._connections.items() if max(seen.first_at, seen.answered_at) < since]
        for connection in old:
            self._abandon(connection)

    def _cut_unbegun(self, probed_at: float) -> None:
        now = time.monotonic()

        def is_lost(watch: Watch) -> bool:
            seconds = limit(_REPEATED_ANSWER_SECONDS if watch.is_repeated else _FIRST_ANSWER_SECONDS)
            return (watch.asked_at or math.inf) < min(probed_at, now - seconds)

        with self._lock:
            lost = [it.connection for it in self._watches if is_lost(it)]
        for connection in lost:
            log.warning("a connection to the database does not answer; it is replaced")
            self._begin_cut_at = now
            self._abandon(connection)

    def _abandon(self, connection: Any) -> None:
        with self._lock:
            for watch in self._watches:
                if watch.connection is connection:
                    watch.is_down = True
                    watch.asked_at = None
            if (seen := self._connections.get(connection)) and seen.pid and seen not in self._abandoned:
                self._abandoned.append(seen)
        cut(connection)

    async def _end_sessions(self, probe: Probe) -> None:
        """The server may never see these connections close, and would keep their locks."""
        with self._lock:
            abandoned, self._abandoned = self._abandoned, []
        # Other clients share a pooler's sessions.
        if not (abandoned and probe.is_direct):
            return
        try:
            await probe.terminate([(it.pid, time.monotonic() - it.first_at) for it in abandoned if it.pid])
        except Silence:
            raise
        except Exception as error:
            log.warning("the sessions of cut connections end by their timeout: %s", reason(error))


class _Shift:
    """One run of the sentinel: a task on the running loop, or on a loop in a thread of its own."""

    def __init__(self, follow: Callable[[asyncio.Event], Any], *, is_async: bool) -> None:
        self._woken = asyncio.Event()
        self._loop = asyncio.get_running_loop() if is_async else asyncio.new_event_loop()
        self._task = self._loop.create_task(follow(self._woken), context=Context())
        self._thread = None if is_async else Thread(target=self._run, name="sagamesh-sentinel", daemon=True)
        if self._thread:
            self._thread.start()

    def is_running(self) -> bool:
        """False also after a fork, and after the end of the loop."""
        return not self._task.done() and (self._thread.is_alive() if self._thread else self._loop.is_running())

    def wake(self) -> None:
        self._loop.call_soon_threadsafe(self._woken.set)

    async def stop(self) -> None:
        if not self.is_running():
            return
        # The thread may just have closed its loop.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._task.cancel)
        if self._thread:
            self._thread.join()
        else:
            await asyncio.wait([self._task])

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
            runner.run(asyncio.wait([self._task]))
