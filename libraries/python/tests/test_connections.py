"""The program's connections: their address, their silence, and the health that the sidecar is told."""

import asyncio
import socket
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from adapters import ADAPTERS, Adapter, every_adapter, open_transactions, own_pool
from proxied import Program, listening
from sagamesh import Call, Service, database_url
from sagamesh._probe import SILENCE_SECONDS
from sagamesh._sentinel import _FIRST_ANSWER_SECONDS
from sagamesh.psycopg import Psycopg
from sagamesh.testing import Bed, StartBed
from shop import Ordered, delivery, post, until


def test_silent_connections_are_replaced_and_a_long_wait_is_no_silence(start_bed: StartBed) -> None:
    with ThreadPoolExecutor(16) as threads, ExitStack() as stack:
        programs = [Program(adapter, start_bed, stack) for adapter in ADAPTERS]
        holders = [stack.enter_context(psycopg.connect(it.bed.url, autocommit=True)) for it in programs]

        def statuses(name: str, meanwhile: Callable[[], Any]) -> list[int]:
            for holder in holders:
                holder.execute("select pg_advisory_lock(1)")
            running = [threads.submit(it.deliver, name) for it in programs]
            until(lambda: all(it.is_waiting() for it in programs))
            meanwhile()
            for holder in holders:
                holder.execute("select pg_advisory_unlock(1)")
            return [it.result(120) for it in running]

        def fall_silent() -> None:
            for it in programs:
                assert it.health().status == 204
                it.links.clear()
                it.is_dark = True
            assert {it.text.partition(":")[0] for it in threads.map(Program.health, programs)} == {
                "the database does not answer"
            }
            for it in programs:
                it.is_dark = False

        assert statuses("patient", lambda: time.sleep(SILENCE_SECONDS + 2)) == [200] * 5
        assert statuses("cut off", fall_silent) == [503] * 5
        for it in programs:
            until(lambda bed=it.bed: open_transactions(bed) == 0)
            assert (it.deliver("cut off"), it.health().status) == (200, 204)


def test_a_begin_on_a_forgotten_connection_is_repeated_and_the_program_stays_healthy(start_bed: StartBed) -> None:
    def after_a_quiet_spell(program: Program) -> list[Any]:
        # Several connections are idle, so that the next one in the pool is lost too.
        program.fill_pool()
        until(lambda: program.has_rested())
        program.forget(with_sentinel=False)
        statuses = [program.deliver("pool")]
        until(lambda: program.has_rested())
        program.forget(with_sentinel=True)
        with ThreadPoolExecutor(1) as thread:
            health = thread.submit(lambda: program.health().status)
            statuses += [program.deliver("all"), health.result(), program.health().status]
        return [statuses, program.runs.count("pool"), program.runs.count("all")]

    with ThreadPoolExecutor(5) as threads, ExitStack() as stack:
        programs = [Program(adapter, start_bed, stack, connections=3) for adapter in ADAPTERS]
        assert list(threads.map(after_a_quiet_spell, programs, timeout=120)) == [[[200, 200, 204, 204], 1, 1]] * 5


@every_adapter
def test_a_begin_on_a_connection_that_the_server_has_closed_is_repeated(
    start_reused_bed: StartBed, adapter: Adapter
) -> None:
    with ExitStack() as stack:
        program = Program(adapter, start_reused_bed, stack, connections=3)
        program.fill_pool()
        for name in ("pen", "ink"):
            assert program.health().status == 204
            program.end_sessions()
            assert (program.health().status, program.deliver(name), program.runs.count(name)) == (204, 200, 1)


def test_a_begin_that_waits_in_a_pooler_s_queue_keeps_its_connection(start_bed: StartBed) -> None:
    with ThreadPoolExecutor(5) as threads, ExitStack() as stack:
        programs = [Program(adapter, start_bed, stack, is_pooled=True) for adapter in ADAPTERS]
        assert [(it.deliver("pen"), it.health().status) for it in programs] == [(200, 204)] * 5
        until(lambda: all(it.has_rested() for it in programs))
        logins = [it.logins for it in programs]
        for it in programs:
            it.has_room.clear()
        running = [threads.submit(it.deliver, "queued") for it in programs]
        time.sleep(_FIRST_ANSWER_SECONDS + 2)
        for it in programs:
            it.has_room.set()
        assert [it.result(120) for it in running] == [200] * 5
        assert all(it.logins <= before + 1 for it, before in zip(programs, logins, strict=True)), "only a second probe"


def test_behind_a_pooler_a_slow_statement_ends_with_its_transaction(
    start_bed: StartBed, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work(program: Program) -> list[Any]:
        statuses = [program.health().status]
        events = [delivery(program.bed, "stock", it) for it in ("pen", "slow")]
        assert post(program.service, "/mesh/subscribers/stock", events, program.bed).json == {"handler_ms": []}
        # It waits for the batch's claim.
        statuses.append(post(program.service, "/mesh/subscribers/stock", events[0], program.bed).status)
        statuses.append(program.deliver("slow", timeout_ms=1000))
        sleeping = "select 1 from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'"
        until(lambda: not program.bed.sql(sleeping))
        return statuses

    monkeypatch.setattr("sagamesh._batch._MEMBER_SECONDS_MAX", 0.5)
    # Async psycopg also asks to cancel. Before libpq 17 that blocks the whole process, and with it the proxy.
    adapters = ADAPTERS if psycopg.capabilities.has_cancel_safe() else [it for it in ADAPTERS if not it().is_async]
    with ThreadPoolExecutor(5) as threads, ExitStack() as stack:
        programs = [Program(adapter, start_bed, stack, is_pooled=True) for adapter in adapters]
        assert list(threads.map(work, programs, timeout=120)) == [[204, 200, 500]] * len(adapters)


@every_adapter
def test_health_says_why_the_program_cannot_work(start_reused_bed: StartBed, adapter: Adapter) -> None:
    with ThreadPoolExecutor(16) as threads, ExitStack() as stack:
        program = Program(adapter, start_reused_bed, stack)
        admin = stack.enter_context(psycopg.connect(program.bed.url, autocommit=True))
        alter = f"alter database {program.server.path[1:]}"
        others = (
            "from pg_stat_activity where (datname, usename) = (current_database(), user) and pid <> pg_backend_pid()"
        )
        end_others = f"select pg_terminate_backend(pid) {others}"
        assert program.health().status == 204
        for fault, reason, repair in [
            (
                "update mesh.service set name = 'bank'",
                "belongs to the service bank",
                "update mesh.service set name = 'shop'",
            ),
            ("alter schema mesh rename to gone", "no schema mesh", "alter schema gone rename to mesh"),
            (f"{alter} set default_transaction_read_only = on; {end_others}", "read-only", f"{alter} reset all"),
        ]:
            admin.execute(fault.encode())
            until(lambda reason=reason: reason in program.health().text)
            assert program.health().status == 503
            admin.execute(repair.encode())
            until(lambda: program.health().status == 204)

        admin.execute("select pg_advisory_lock(1)")
        holding = threads.submit(until, lambda: program.deliver("pen") == 200)
        until(program.is_waiting)
        assert program.health().status == 204, "a pool that is only busy"
        admin.execute("select pg_advisory_unlock(1)")
        holding.result(120)


def test_a_busy_pool_is_no_outage(start_reused_bed: StartBed) -> None:
    with ExitStack() as stack:
        program = Program(Psycopg, start_reused_bed, stack)
        database: Any = program.service.database
        assert program.deliver("pen") == 200
        database.pool.timeout = 0.1
        with database.pool.connection(60):
            assert program.deliver("ink") == 429


def test_the_wait_for_a_connection_is_not_the_handlers_time_and_has_a_limit(start_bed: StartBed) -> None:
    def wait_in_vain_and_then_in_time(program: Program) -> list[Any]:
        with ThreadPoolExecutor(2) as threads, psycopg.connect(program.bed.url) as holder:
            holder.execute("select pg_advisory_xact_lock(1)")
            threads.submit(program.deliver, "blocker")
            until(lambda: program.is_waiting() and program.health().status == 204)
            found = [program.health().headers["mesh-pool"], program.deliver("in vain", timeout_ms=2000)]
            waiting = threads.submit(program.deliver, "in time", timeout_ms=2000)
            time.sleep(2.5)
            holder.commit()
            return [*found, waiting.result(120), program.runs]

    with ThreadPoolExecutor(len(ADAPTERS)) as threads, ExitStack() as stack:
        programs = [Program(adapter, start_bed, stack) for adapter in ADAPTERS]
        found = list(threads.map(wait_in_vain_and_then_in_time, programs))
    assert found == [["1/1", 429, 200, ["blocker", "in time"]]] * len(ADAPTERS)


def test_a_service_that_needs_no_database_is_healthy_without_one() -> None:
    service = Service("shop", Psycopg())

    @service.call()
    def mail(call: Call, event: Ordered) -> None:
        pass

    assert post(service, "/mesh/health/program", {}).status == 204
    service.publisher("import")
    answer = post(service, "/mesh/health/program", {})
    assert (answer.status, "cannot connect" in answer.text) == (503, True)
    asyncio.run(service.database.close())


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("sslMode=require&pgbouncer=true&schema=public", {"sslmode": "require"}),
        ("ssl=true&options=-c%20a%3Db", {"sslmode": "require", "options": "-c a=b"}),
        ("ssl-mode=verify-full&ssl-ca=/ca.crt&ssl=true", {"sslmode": "verify-full", "sslrootcert": "/ca.crt"}),
        ("sslmode=verify-ca", {"sslmode": "verify-full", "sslrootcert": __file__}),
        ("sslrootcert=system", {"sslmode": "verify-full", "sslrootcert": __file__}),
    ],
)
def test_the_address_is_read_as_the_sidecar_does(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, query: str, expected: dict[str, str]
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSL_CERT_FILE", __file__)
    monkeypatch.setenv("MESH_DATABASE_URL", f"postgres://kim:a?b@db/shop?{query}")
    address = {"user": "kim", "password": "a?b", "host": "db", "dbname": "shop"}
    assert conninfo_to_dict(database_url()) == address | expected


def test_verify_full_without_a_ca_file_trusts_the_system(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def certificate(name: str) -> Path:
        options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=127.0.0.1"
        files = ["-keyout", tmp_path / f"{name}.key", "-out", tmp_path / name]
        subprocess.run(["openssl", *options.split(), *map(str, files)], check=True, capture_output=True)
        return tmp_path / name

    def refuse_after_the_handshake(client: socket.socket) -> None:
        client.recv(8)
        client.sendall(b"S")
        with context.wrap_socket(client, server_side=True) as secure:
            secure.recv(1024)
            fields = b"SFATAL\0C28000\0Mverified\0\0"
            secure.sendall(b"E" + (len(fields) + 4).to_bytes(4) + fields)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(own := certificate("own"), tmp_path / "own.key")
    for name, value in {"HOME": tmp_path, "PGSSLMODE": "verify-full", "PGGSSENCMODE": "disable"}.items():
        monkeypatch.setenv(name, str(value))
    with listening(refuse_after_the_handshake) as port:
        url = f"postgresql://kim@127.0.0.1:{port}/shop"
        for authority, outcome in [(certificate("other"), "certificate verify failed"), (own, "verified")]:
            monkeypatch.setenv("SSL_CERT_FILE", str(authority))
            for adapter in ADAPTERS:
                service = Service("shop", adapter())
                service.publisher("import")
                with Bed(service, url) as bed, own_pool(service, url):
                    assert outcome in post(service, "/mesh/health/program", {}, bed).text, adapter
            monkeypatch.setenv("MESH_MIGRATION_DATABASE_URL", url)
            monkeypatch.setattr(sys, "argv", ["shop", "migrate"])
            with pytest.raises(SystemExit, match=outcome):
                Service("shop", Psycopg(), schema=__file__).main()


def test_only_the_test_kit_lets_a_variable_lengthen_the_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    program = "from sagamesh._patience import limit; print(limit(5)); import sagamesh.testing; print(limit(5))"
    assert subprocess.check_output([sys.executable, "-c", program], text=True).split() == ["5", "3605"]
