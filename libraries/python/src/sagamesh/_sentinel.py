"""Watches an adapter's connections, as the runtime's sentinel does its own.

After a failover, or behind a firewall that has lost its state, connections may stay open and never answer again. The
sentinel probes the database every second. When its connection falls silent it cuts the others, and ends their sessions
at the server. It also cuts a transaction that has outlived its handler's timeout.

It runs on the event loop of an async adapter, whose connections belong to that loop, and otherwise in a thread.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future
from contextlib import asynccontextmanager, nullcontext, suppress
from contextvars import Context
from dataclasses import dataclass
from threading import Lock, Thread
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ._drivers import backend_pid, cut
from ._failures import FailedAfterCommit, Fault, blame, is_pool_timeout, reason
from ._patience import limit
from ._probe import NO_ANSWER, SILENCE_SECONDS, Connect, Finding, Probe, Run, Silence
from ._watch import Watch, current_watch, time_limit

# `drop database` waits five seconds for other sessions, so an application's tests can still drop theirs.
_LINGER_SECONDS = 3
_LINGER_SECONDS_AFTER_HEALTH = 30
_FIRST_ANSWER_SECONDS = 5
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
        self._connect, self._run, self._is_async = connect, run, is_async
        self._probe = Probe(connect, run)
        self._finding = Finding()
        self._is_suspect = False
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
        watch, outer = Watch(time_limit.get(), is_direct=lambda: self._probe.is_direct), current_watch.get()
        with self._lock:
            self._watches.add(watch)
            self._need(_LINGER_SECONDS)
        current_watch.set(watch)
        try:
            async with asyncio.timeout(None) if self._is_async else nullcontext() as timeout:
                if timeout:
                    watch.give_back = lambda: timeout.reschedule(0)
                yield watch
        except Exception as error:
            if watch.is_overdue and not isinstance(error, FailedAfterCommit):
                raise watch.overdue() from None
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
        now, watch = time.monotonic(), current_watch.get()
        with self._lock:
            if connection not in self._connections:
                self._connections[connection] = _Seen(backend_pid(connection), now, 0.0)
            if watch and watch in self._watches and not watch.has_begun:
                watch.connection, watch.asked_at = connection, now

    def has_rested(self, connection: Any, seconds: int = 1) -> bool:
        """Whether `connection` may have fallen silent before the sentinel started, and so needs a ping."""
        with self._lock:
            seen = self._connections.get(connection)
        return seen is None or seen.answered_at < time.monotonic() - seconds

    def answered(self, connection: Any) -> None:
        with self._lock:
            self._connections[connection].answered_at = time.monotonic()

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
        # A pool that cannot connect reports a timeout too.
        return Fault.BUSY_POOL if is_pool_timeout(error) and not self._finding.trouble else Fault.OUTAGE

    def _need(self, seconds: int) -> "_Shift":
        self._needed_until = max(self._needed_until, time.monotonic() + seconds)
        if not (self._shift and self._shift.is_running()):
            self._probe, self._finding = Probe(self._connect, self._run), Finding()
            self._shift = _Shift(self._follow, is_async=self._is_async)
        return self._shift

    async def _follow(self, woken: asyncio.Event) -> None:
        probe, timekeeper = self._probe, asyncio.create_task(self._keep_time(woken))
        try:
            while True:
                woken.clear()
                with self._lock:
                    if not self._watches and time.monotonic() > self._needed_until:
                        self._shift = None
                        return
                    questions, self._questions = self._questions, []
                began = time.monotonic()
                is_busy = not await self._look(probe, began)
                for question in filter(Future.set_running_or_notify_cancel, questions):
                    question.set_result(self._finding)
                await self._pause(woken, _IDLE_PROBE_SECONDS if questions else 1)
                if not is_busy:
                    self._cut_unbegun(began - limit(_FIRST_ANSWER_SECONDS))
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
            await asyncio.sleep(0.5)
            with self._lock:
                watches = list(self._watches)
            for watch in filter(Watch.expire, watches):
                self._abandon(watch.connection)
                woken.set()

    async def _look(self, probe: Probe, began: float) -> Finding | None:
        try:
            finding = await probe.examine()
            if finding and not finding.trouble and self._is_suspect:
                # The pool has failed although this old connection works, so try a new one.
                self._is_suspect = False
                await probe.hang_up()
                finding = await probe.examine()
            if finding and not finding.trouble:
                await self._end_sessions(probe)
        except Silence:
            log.warning("the connections to the database have fallen silent; they are replaced")
            finding = Finding(NO_ANSWER)
            self._cut_unanswered(began + SILENCE_SECONDS / 2)
        self._finding = finding or self._finding
        return finding

    def _cut_unanswered(self, since: float) -> None:
        with self._lock:
            old = [it for it, seen in self._connections.items() if max(seen.first_at, seen.answered_at) < since]
        for connection in old:
            self._abandon(connection)

    def _cut_unbegun(self, asked_before: float) -> None:
        """A connection can fall silent alone, as when a firewall forgets an idle one. No queue explains its delay."""
        with self._lock:
            late = [it.connection for it in self._watches if (it.asked_at or asked_before) < asked_before]
        for connection in late:
            self._abandon(connection)

    def _abandon(self, connection: Any) -> None:
        with self._lock:
            for watch in self._watches:
                if watch.connection is connection:
                    watch.is_down, watch.asked_at = True, None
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
