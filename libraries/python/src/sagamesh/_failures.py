"""The meaning of a database's errors.

An error alone does not show whose fault it is: it may come from another database, or from a statement that can never be
sent. So the transaction in which it was raised decides, and notes its verdict on the error.
"""

from collections.abc import Iterator
from enum import Enum, auto
from typing import Any

CONFLICTS = ("40001", "40P01")
"""A serialization failure and a deadlock. The other transaction has won, and a run from a fresh read can succeed."""

# 53400 is a configured limit, so it is not transient.
_SERVER_IN_TROUBLE = ("53000", "531", "532", "533", "57P", "25P03", "25P04", "25006")
# By name, because each driver is optional.
_POOL_TIMEOUTS = {"psycopg_pool.PoolTimeout", "psycopg_pool.TooManyRequests", "sqlalchemy.exc.TimeoutError"}
_NO_CONNECTION = {"psycopg.OperationalError", "psycopg2.OperationalError", *_POOL_TIMEOUTS}
# PgBouncer gives all its errors one code, and a refused login has none in libpq.
_BUSY = ("query_wait_timeout", "no more connections allowed", "too many c", "remaining connection slots")
_VERDICT = "_sagamesh_fault"


class Fault(Enum):
    """The cause of a failed transaction. Only `WORK` uses an attempt."""

    WORK = auto()
    OUTAGE = auto()
    BUSY_POOL = auto()


class FailedAfterCommit(Exception):
    """A hook of the ORM has failed after the commit, so the work must not be repeated."""

    def __init__(self, error: Exception) -> None:
        super().__init__(f"the transaction is committed, and then a hook raised {type(error).__name__}")


class NoConnection(Exception):
    """The library itself has ended the wait for a connection."""

    def __init__(self) -> None:
        super().__init__("no connection to the database has become free in time")


def transaction_ended() -> Exception:
    return RuntimeError(
        "the transaction failed or ended before its events were written: do not commit or roll it back yourself, and "
        "let a database error pass, or put its statement in a savepoint"
    )


def blame(error: BaseException, fault: Fault) -> None:
    vars(error)[_VERDICT] = fault


def fault_of(error: BaseException) -> Fault | None:
    """The verdict on `error`, or `None` if no transaction has failed with it."""
    return next(filter(None, (vars(it).get(_VERDICT) for it in _causes(error))), None)


def sqlstate(error: BaseException) -> str | None:
    code: str | None = _first(error, "sqlstate") or _first(error, "pgcode")
    return code


def reason(error: BaseException) -> str:
    """The first line of the innermost error. The other lines, and an ORM's wrapper, quote values."""
    *_, innermost = _causes(error)
    return str(innermost).partition("\n")[0] or type(innermost).__name__


def is_pool_timeout(error: BaseException) -> bool:
    return isinstance(error, NoConnection) or _is_among(error, _POOL_TIMEOUTS)


def is_busy(error: BaseException) -> bool:
    """Whether a server, a pooler or a pool only has no room, which says nothing against other connections."""
    is_refused = any(words in reason(error) for words in _BUSY)
    return is_refused or is_pool_timeout(error) or sqlstate(error) in ("53300", "55P03")


def reports_trouble(error: BaseException) -> bool:
    """Whether a server or a pooler says with `error` that it cannot work."""
    code = sqlstate(error) or ""
    if code == "08P01":
        # PgBouncer gives its outages the code of a bad bind, and names no function of the server.
        function = getattr(_first(error, "diag"), "source_function", None) or _first(error, "server_source_function")
        return not function
    return code.startswith(_SERVER_IN_TROUBLE)


def resembles_outage(error: BaseException) -> bool:
    """A guess, for an application's own adapter, whose connection the library cannot see."""
    if code := sqlstate(error):
        return reports_trouble(error) or (code.startswith("08") and code != "08P01")
    return _is_among(error, _NO_CONNECTION) and "number of parameters" not in reason(error)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    """An error and those that it wraps, as an ORM's does the driver's, or a task group's that of its first task."""
    while error is not None:
        yield error
        if isinstance(error, FailedAfterCommit):
            return
        error = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__


def _first(error: BaseException, attribute: str) -> Any:
    return next(filter(None, (getattr(it, attribute, None) for it in _causes(error))), None)


def _is_among(error: BaseException, classes: set[str]) -> bool:
    return any(f"{base.__module__}.{base.__name__}" in classes for it in _causes(error) for base in type(it).__mro__)
