"""Ordinary habits of handlers, each of which could behave differently in a shared transaction."""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import psycopg
from asgiref.local import Local
from django.db import transaction
from sqlalchemy import event

from adapters import execute, savepoint, scalar
from sagamesh import Problem, Reject, RetryAfter
from sagamesh._database import invoke
from sagamesh._watch import current_watch
from shop import Stocked

SCHEMA = """
    create table note (member text, what text check (what <> 'forbidden'));
    create table author (name text primary key);
    create table book (author text references author initially deferred, changed_at timestamptz);
    create function touch() returns trigger language plpgsql as 'begin new.changed_at := now(); return new; end';
    create trigger touch before insert on book for each row execute function touch();
    create table account as select 'a' as tenant union select 'b' union select 'c' union select 'd';
    alter table account enable row level security, force row level security;
    create policy own on account using (tenant = current_setting('app.tenant', true));
"""
# As a system-versioned table does, it keeps one version for each transaction.
HISTORY = """
    create table version (made_in bigint primary key);
    create function keep_version() returns trigger language plpgsql as $$
    begin
        insert into version values (txid_current()) on conflict do nothing;
        if found then insert into note values (new.name, 'has a version'); end if;
        return new;
    end $$;
    create trigger keep_version after insert on author for each row execute function keep_version();
"""

actor: ContextVar[str] = ContextVar("actor", default="nobody")
local = Local()


@dataclass
class Run:
    """One run of a handler."""

    tx: Any
    name: str
    url: str
    hook_calls: list[str]
    test_has_ended: threading.Event
    is_async: bool

    @property
    def session(self) -> Any:
        return getattr(self.tx.db, "sync_session", self.tx.db)

    @property
    def is_in_batch(self) -> bool:
        watch = current_watch.get()
        return watch is not None and watch.is_shared

    async def note(self, what: object) -> None:
        self.tx.publish(Stocked(name=f"{self.name}/{what}"))
        await execute(self.tx.db, f"insert into note values ('{self.name}', '{what}')")

    async def look_around(self) -> str:
        """All that another handler could have left behind."""
        seen = [actor.get(), getattr(local, "actor", None), await scalar(self.tx.db, "select min(tenant) from account")]
        seen += [await scalar(self.tx.db, "select nullif(current_setting('app.region', true), '')")]
        if hasattr(self.session, "autoflush"):
            seen += [self.session.info.get("actor"), self.session.autoflush]
        return "-".join(map(str, seen))

    def hold_lock_briefly(self) -> None:
        other = psycopg.connect(self.url)
        other.execute("select pg_advisory_xact_lock(88)")
        threading.Timer(0.2, other.close).start()


Habit = Callable[[Run], Awaitable[None]]


async def set_variables(run: Run) -> None:
    actor.set(run.name)
    local.actor = run.name


async def enter_tenant(run: Run) -> None:
    await execute(run.tx.db, f"set local app.tenant = '{run.name}'")


async def write_in_savepoint(run: Run) -> None:
    async with savepoint(run.tx.db):
        await run.note("saved")


async def write_book(run: Run) -> None:
    await execute(run.tx.db, f"insert into author values ('{run.name}')")
    await execute(run.tx.db, f"insert into book values ('{run.name}')")


async def write_book_before_its_author(run: Run) -> None:
    await execute(run.tx.db, f"insert into book values ('{run.name} later')")
    await execute(run.tx.db, f"insert into author values ('{run.name} later')")


async def leave_an_orphan(run: Run) -> None:
    await execute(run.tx.db, "insert into book values ('nobody')")


async def remove_orphans(run: Run) -> None:
    await execute(run.tx.db, "delete from book where author = 'nobody'")


async def count_own_rows(run: Run) -> None:
    await run.note(await scalar(run.tx.db, "select count(*) from note where xmin = pg_current_xact_id()::xid"))


async def catch_error(run: Run) -> None:
    with suppress(Exception):
        async with savepoint(run.tx.db):
            await run.note("forbidden")


async def fill_session_info(run: Run) -> None:
    run.session.info["actor"] = run.name


async def catch_error_of_lock(run: Run) -> None:
    run.hold_lock_briefly()
    try:
        async with savepoint(run.tx.db):
            await execute(run.tx.db, "select pg_advisory_xact_lock(88)")
    except Exception:
        await run.note("refused")


async def catch_error_of_lock_in_sql(run: Run) -> None:
    run.hold_lock_briefly()
    refuse = "insert into note (what) values ('refused')"
    block = f"begin perform pg_advisory_xact_lock(88); exception when others then {refuse}; end"
    await execute(run.tx.db, f"do $$ {block} $$")


async def hang_in_sql(run: Run) -> None:
    """It hangs only in a batch, so a batch that waits for it never ends."""
    if run.is_in_batch:
        await execute(run.tx.db, "select pg_sleep(3600)")


async def hang_in_program(run: Run) -> None:
    if run.is_in_batch:
        await invoke(asyncio.Event().wait if run.is_async else run.test_has_ended.wait)


async def fail(run: Run) -> None:
    errors = {"a": Reject("no"), "b": Problem.conflict("no"), "c": RetryAfter(timedelta(seconds=1))}
    raise errors.get(run.name, KeyError(run.name))


async def fail_on_commit(run: Run) -> None:
    def hook() -> None:
        run.hook_calls.append(f"{run.name} commits as {actor.get()}")
        raise KeyError(run.name)

    transaction.on_commit(hook)


async def listen_to_session(run: Run) -> None:
    event.listen(run.session, "after_commit", lambda _: run.hook_calls.append(f"{run.name} commits as {actor.get()}"))
    event.listen(run.session, "after_rollback", lambda _: run.hook_calls.append(f"{run.name} rolls back"))


async def stop_autoflush(run: Run) -> None:
    run.session.autoflush = False
