"""The ways in which a handler can stray from one straight line of queries."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from probe_events import WorkDone
from sagamesh import Problem, Reject, Tx

_branches: list[Callable[[], None]] = []


class _Undo(Exception):
    pass


def abandon(tx: Tx[Any, WorkDone], rows: Any, key: str) -> None:
    """Fails, and leaves a branch behind that has yet to write."""
    insert = "insert into probe_row (kind, key, note) values ('late', %s, '')"
    _branches.append(partial(rows.execute, tx.db, insert, (key,)))
    raise Reject("the probe refuses")


def resume() -> None:
    for branch in _branches:
        try:
            branch()
        except Exception as error:
            raise Problem.conflict("the branch was refused") from error


def misquery(tx: Tx[Any, WorkDone], rows: Any) -> None:
    """Sends one value more than the protocol allows."""
    values = (None,) * 65_536
    rows.execute(tx.db, "select " + ",".join(["%s"] * len(values)), values)


def use_savepoints(tx: Tx[Any, WorkDone], rows: Any, key: str) -> None:
    """Writes and publishes in a savepoint that is released, in two that are rolled back, and after them."""

    def write(place: str) -> None:
        rows.add(tx.db, "work", f"{key}-{place}", "")
        tx.publish(WorkDone(id=f"{key}-{place}"))

    with rows.savepoint(tx.db):
        write("released")
    with suppress(_Undo), rows.savepoint(tx.db):
        write("rolled-back")
        with rows.savepoint(tx.db):
            write("nested")
        raise _Undo
    write("after")
