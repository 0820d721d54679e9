"""Ends a handler's use of its transaction. A task or thread that it leaves behind would write into another one."""

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from threading import RLock
from typing import Any


@dataclass(eq=False)
class Lease:
    """The time in which the handler `name` may use the transaction `db` of the adapter `database`."""

    name: str
    database: object
    db: Any
    lent: Any = None
    """The handler's `tx.db`."""
    has_ended: bool = False

    def check(self) -> None:
        if self.has_ended:
            raise RuntimeError(
                f"{self.name} has ended, so its transaction cannot be used: let it wait for its tasks and threads"
            )


current_lease: ContextVar[Lease | None] = ContextVar("current_lease", default=None)
"""The lease of the running handler, which its tasks inherit."""


@asynccontextmanager
async def guarding(db: Any, lease: Lease, derived: tuple[type, ...] = ()) -> AsyncIterator[Any]:
    """A stand-in for `db`. Results of the types `derived`, such as cursors, get stand-ins too."""
    guard = _Guard(lease, derived)
    try:
        yield _StandIn(db, guard)
    finally:
        # The end of the transaction must not meet a call that is under way.
        async with guard.tasks:
            with guard.threads:
                pass


@dataclass
class _Guard:
    """Admits one call at a time, while the lease lasts."""

    lease: Lease
    derived: tuple[type, ...]
    threads: RLock = field(default_factory=RLock)
    tasks: asyncio.Lock = field(default_factory=asyncio.Lock)

    def wrap(self, method: Callable[..., Any], target: Any, stand_in: Any) -> Callable[..., Any]:
        def guarded(result: Any) -> Any:
            if result is target:
                return stand_in
            return _StandIn(result, self) if isinstance(result, self.derived) else result

        def blocking(*arguments: Any, **named: Any) -> Any:
            with self.threads:
                self.lease.check()
                return guarded(method(*arguments, **named))

        async def awaited(*arguments: Any, **named: Any) -> Any:
            async with self.tasks:
                self.lease.check()
                return guarded(await method(*arguments, **named))

        return awaited if inspect.iscoroutinefunction(method) else blocking


def _forward(name: str) -> Callable[..., Any]:
    return lambda self, *arguments: getattr(self, name)(*arguments)


class _StandIn:
    """Passes for its target, also in `isinstance`."""

    def __init__(self, target: Any, guard: _Guard) -> None:
        object.__setattr__(self, "parts", (target, guard))

    def __getattribute__(self, name: str) -> Any:
        target, guard = _parts(self)
        if name == "__class__":
            return type(target)
        guard.lease.check()
        value = getattr(target, name)
        return guard.wrap(value, target, self) if inspect.isroutine(value) else value

    def __setattr__(self, name: str, value: Any) -> None:
        target, guard = _parts(self)
        guard.lease.check()
        setattr(target, name, value)

    def __eq__(self, other: object) -> bool:
        return other is self or other is _parts(self)[0]

    def __hash__(self) -> int:
        return hash(_parts(self)[0])

    # Python looks for these in the class.
    __enter__, __exit__, __aenter__, __aexit__ = map(_forward, ["__enter__", "__exit__", "__aenter__", "__aexit__"])
    __iter__, __next__, __contains__ = map(_forward, ["__iter__", "__next__", "__contains__"])


def _parts(stand_in: _StandIn) -> tuple[Any, _Guard]:
    parts: tuple[Any, _Guard] = object.__getattribute__(stand_in, "parts")
    return parts
