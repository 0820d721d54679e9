"""A transaction of psycopg whose begin and commit share their round trips with the calls of a frame.

The driver's own pipelines wait for the server at each end of a transaction, so this uses libpq's. The values are bound,
so they appear in no statement's text. The statements have no names, so any pooler takes them.
"""

import json
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

from psycopg import Error, errors, generators
from psycopg.abc import PQGen
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult

from ._database import Frame, MeshCall, calling, invoke
from ._watch import Watch, selection


@asynccontextmanager
async def framed(db: Any, frame: Frame, watch: Watch, on_begun: Callable[[], None]) -> AsyncIterator[None]:
    # As inside `transaction()`, the driver then refuses a handler's `commit()` and `rollback()`.
    db._num_transactions = 1
    try:
        await invoke(db.wait, _open(db, frame, on_begun))
        yield
        await invoke(db.wait, _close(db, frame, watch))
    except BaseException:
        db._num_transactions = 0
        if db.pgconn.pipeline_status and not db.closed:
            # The wait was interrupted, and has left answers unread.
            db.pgconn.finish()
        with suppress(Error):
            await invoke(db.rollback)
        raise
    db._num_transactions = 0


def _open(db: Any, frame: Frame, on_begun: Callable[[], None]) -> PQGen[None]:
    db.pgconn.enter_pipeline_mode()
    db.pgconn.send_query_params(db._get_tx_start_command(), None)
    # A claim may wait for a lock, and the sentinel cuts a connection whose begin stays unanswered.
    db.pgconn.send_flush_request()
    _queue(db, frame.opening)
    yield from _send(db)
    yield from _receive(db)
    on_begun()
    frame.opened = yield from _receive_results(db, frame.opening)
    yield from _leave(db)


def _close(db: Any, frame: Frame, watch: Watch) -> PQGen[None]:
    with calling("apply"):
        db._check_connection_ok()
        db.pgconn.enter_pipeline_mode()
        _queue(db, frame.closing)
        db.pgconn.send_query_params(b"commit", None)
    frame.is_committing = watch.is_committing = True
    yield from _send(db)
    try:
        yield from _receive_results(db, frame.closing)
    except Error as error:
        # After its own error PostgreSQL skips the commit. A pooler's names no function, and may replace lost answers.
        frame.is_committing = not error.diag.source_function
        raise
    yield from _receive(db)
    yield from _leave(db)


def _queue(db: Any, calls: Sequence[MeshCall]) -> None:
    encoding = db.info.encoding
    for function, *arguments in calls:
        statement = selection(function, [f"${place + 1}" for place in range(len(arguments))])
        db.pgconn.send_query_params(statement.encode(), [it.encode(encoding) for it in arguments])


def _send(db: Any) -> PQGen[None]:
    db.pgconn.pipeline_sync()
    yield from generators.send(db.pgconn)


def _receive_results(db: Any, calls: Sequence[MeshCall]) -> PQGen[list[Any]]:
    results = []
    for function, *_ in calls:
        with calling(function):
            value = (yield from _receive(db)).get_value(0, 0) or b"null"
        results.append(json.loads(value.decode(db.info.encoding)))
    return results


def _receive(db: Any) -> PQGen[PGresult]:
    """The result of the next statement. An error ends the pipeline."""
    result: PGresult = (yield from generators.fetch_many(db.pgconn))[0]
    if result.status != ExecStatus.FATAL_ERROR:
        return result
    error = errors.error_from_result(result, encoding=db.info.encoding)
    with suppress(Error):
        yield from _leave(db)
    raise error


def _leave(db: Any) -> PQGen[None]:
    """Reads up to the end of the pipeline, past the statements that the server has skipped."""
    while results := (yield from generators.fetch_many(db.pgconn)):
        if results[-1].status == ExecStatus.PIPELINE_SYNC:
            break
        db._check_connection_ok()
    db.pgconn.exit_pipeline_mode()
