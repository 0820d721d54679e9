"""The files of cases that hold this library, the TypeScript library and the runtime to one behaviour."""

import asyncio
import json
import random
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import psycopg
import pytest

from sagamesh._durations import duration_of
from sagamesh._encryption import ReplyCipher
from sagamesh._failures import is_busy
from sagamesh._flows import describe_flow
from sagamesh._lock_waits import LockWaits
from sagamesh._plain import why_not_plain
from sagamesh._probe import Probe
from sagamesh._queue import Client, Overloaded, RequestQueue, share_of
from sagamesh._record import Received, encode_record
from sagamesh._redaction import for_log, without_secrets
from sagamesh._samples import choices, variants
from sagamesh._savepoints import _split
from sagamesh._secrets import Secrets
from sagamesh._sharing import Sharing
from sagamesh._sql import tokens
from sagamesh.testing import _server
from shop import Ordered, Stocked, until

Case = dict[str, Any]


def read(file: str) -> Any:
    return json.loads((Path(__file__).parents[2] / file).read_text(encoding="utf-8"))


def each_case(file: str, group: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("case", read(file)[group], ids=lambda case: case.get("name"))


def test_the_share_of_requests_in_a_pool() -> None:
    for case in read("queue-cases.json")["shares"]:
        assert share_of(case["pool"]) == case["requests"], case


@each_case("queue-cases.json", "cases")
def test_the_queue_of_requests(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = RequestQueue(lambda: share_of(case["pool"]))
    lock_waits = defaultdict[str, LockWaits](LockWaits)
    events = defaultdict[tuple[str, int], asyncio.Event](asyncio.Event)
    seen: dict[str, list[int]] = {"begun": [], "refused": []}
    now = 0.0

    async def request(number: int) -> None:
        try:
            async with queue.slot(Client(events["leave", number].wait)):
                seen["begun"].append(number)
                await events["finish", number].wait()
        except Overloaded:
            if not events["leave", number].is_set():
                seen["refused"].append(number)

    async def run() -> None:
        nonlocal now
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now)
        tasks = []
        for call in case["calls"]:
            match call["call"]:
                case "arrive":
                    tasks += [asyncio.create_task(request(number)) for number in call["requests"]]
                case "leave" | "finish":
                    for number in call["requests"]:
                        events[call["call"], number].set()
                case "wait":
                    now += call["ms"] / 1000
                case "lock_timeout":
                    lock_waits[call["operation"]].timed_out(now)
                case _:
                    assert lock_waits[call["operation"]].limit_ms(now) == call["ms"], call
            for _ in range(10):
                await asyncio.sleep(0)
            for outcome, numbers in seen.items():
                assert numbers == call.get(outcome, []), call
                numbers.clear()

    asyncio.run(run())


def test_plain_statements() -> None:
    cases = read("plain-statements.json")
    plain: Case = {"reason": None, "statements": cases["plain"]}
    for case in [plain, *cases["not_plain"]]:
        for text in case["statements"]:
            assert why_not_plain(text) == case["reason"], text


@each_case("duration-cases.json", "texts")
def test_the_text_of_a_duration(case: Case) -> None:
    assert duration_of(case["text"]) == (case["ms"] and timedelta(milliseconds=case["ms"]))


@each_case("sql-cases.json", "tokens")
def test_the_tokens_of_sql(case: Case) -> None:
    assert list(tokens(case["text"])) == case["tokens"]


@each_case("sql-cases.json", "savepoints")
def test_the_commands_on_savepoints(case: Case) -> None:
    early, late = _split(case["text"])
    assert list(map(list, early + late)) == case["commands"]


def test_whatever_a_quote_or_a_comment_holds_the_tokens_around_it_stay_the_same() -> None:
    fragments = read("sql-cases.json")["fragments"]
    dice = random.Random(1)

    def noise() -> str:
        return "".join(dice.choices(fragments, k=dice.randrange(8)))

    def comment(depth: int) -> str:
        return f"/*{comment(0)}{comment(depth - 1)}*/" if depth else noise().replace("*", "* ").replace("/", "/ ")

    def gap() -> str:
        line_comment = "--" + re.sub("[\n\r]", "", noise()) + dice.choice("\n\r")
        return dice.choice([" ", comment(dice.randint(1, 4)), line_comment])

    for _ in range(2000):
        quotes = [
            "'" + noise().replace("'", "''") + "'",
            '"' + noise().replace('"', '""') + '"',
            "E'" + re.sub(r"['\\]", r"\\\g<0>", noise()) + "'",
            f"$tag${noise()}$tag$",
        ]
        quoted = dice.choice(quotes)
        text = f"{gap()}A{gap()}{quoted}{gap()};{gap()}"
        assert list(tokens(text)) == ["a", quoted, ";"], text


@each_case("flow-cases.json", "deadlines")
def test_the_deadlines_of_flows(case: Case) -> None:
    flow = describe_flow("order", Ordered, [Stocked], [], timedelta(milliseconds=case["within_ms"]))
    assert flow["steps"][0]["within_seconds"] == case["within_seconds"]


@each_case("sample-cases.json", "choices")
def test_the_values_for_a_schema(case: Case) -> None:
    assert choices(case["schema"])[: len(case["values"])] == case["values"]


@each_case("sample-cases.json", "variants")
def test_the_variants_of_a_value(case: Case) -> None:
    assert set(map(json.dumps, variants(case["schema"], case["value"]))) == set(map(json.dumps, case["values"]))


@each_case("record-cases.json", "cases")
def test_the_record_of_a_request(case: Case) -> None:
    case = read("record-cases.json")["usual"] | case
    segments = [unquote(it) for it in case["path"].split("/")[1:]]
    body = case["body"].encode()
    received = Received("POST", segments, case["parameters"], case["query"], case["content_type"], body)
    record = encode_record(received, None, Secrets(case["personal"], case["secret"]))
    assert (record and {name: json.loads(record)[name] for name in case["stored"] or {}}) == case["stored"]


def test_the_names_of_secrets_and_the_replies_that_hold_one() -> None:
    cases = read("secret-cases.json")
    for name, when in cases["names"]:
        found = (Secrets().is_secret(name), Secrets(personal=[name]).is_secret(name))
        assert found == (when != "never", when == "always"), name
    for body, has_secret in cases["replies"]:
        assert Secrets().is_in(body) == has_secret, body


@each_case("secret-cases.json", "encrypted")
def test_only_the_same_request_decrypts_a_reply(case: Case) -> None:
    assert ReplyCipher("pay", case["key"], case["query"], case["secrets"]).decrypt(case["encrypted"]) == case["reply"]


@each_case("sharing-cases.json", "cases")
def test_the_sizes_and_waits_of_batches(case: Case) -> None:
    sharing = Sharing(case["most"])
    running = []
    now = 0.0
    for call in case["calls"]:
        match call["call"]:
            case "wait":
                now += call["ms"] / 1000
            case "begin":
                running.append((sharing.began(call["size"], now), call["size"]))
            case "commit":
                run, size = running.pop()
                handlers = [call.get("first_ms", call["handler_ms"])] + [call["handler_ms"]] * (size - 1)
                sharing.ended(run, [ms / 1000 for ms in handlers], now)
            case "fail" | "interrupt":
                run, _ = running.pop()
                sharing.ended(run, [] if call["call"] == "fail" else None, now)
            case "start":
                assert [sharing.start(ready, now) for ready in call["ready"]] == call["sizes"]
            case "enough":
                assert sharing.enough() == call["size"]
            case "linger":
                assert sharing.linger(now) == pytest.approx(call["ms"] / 1000)
            case "overdue":
                assert sharing.overdue_at(now) == (call["ms"] and pytest.approx(now + call["ms"] / 1000))
            case unknown:
                pytest.fail(f"there is no call {unknown}")


@pytest.fixture(scope="module")
def without_standby(shop_project: Path) -> Iterator[str]:
    """The URL of a server of its own, whose synchronous standby is absent."""
    with _server.database("shop", shop_project) as url:
        with psycopg.connect(url, user="postgres", autocommit=True) as db:
            db.execute("alter system set synchronous_standby_names = 'absent'")
            db.execute("select pg_reload_conf()")
            until(lambda: db.execute("show synchronous_standby_names").fetchone() == ("absent",))
            # The checkpointer puts this setting into effect.
            db.execute("checkpoint")
        yield url


@each_case("silence-cases.json", "errors")
def test_the_errors_of_a_busy_server(case: Case, without_standby: str) -> None:
    with psycopg.connect(without_standby) as db, pytest.raises(psycopg.Error) as raised:
        db.execute(f"do $$ begin raise '{case['message']}' using errcode = '{case['code']}'; end $$".encode())
    assert is_busy(raised.value) == case["is_busy"]


@each_case("silence-cases.json", "sessions")
def test_the_sessions_that_are_ended(case: Case, without_standby: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def terminate(pid: int) -> int:
        probe = Probe(lambda: psycopg.AsyncConnection.connect(without_standby, autocommit=True), lambda work: work)
        try:
            return await probe.terminate([(pid, 0)])
        finally:
            await probe.hang_up()

    monkeypatch.setenv("TESTKIT_PATIENT", "1")
    with closing(psycopg.connect(without_standby)) as silent, psycopg.connect(without_standby, autocommit=True) as db:
        silent.pgconn.send_query(case["statement"].encode())
        waiting = "select 1 from pg_stat_activity where query = %(statement)s and wait_event = %(wait_event)s"
        until(lambda: db.execute(waiting, case).rowcount == 1)
        assert asyncio.run(terminate(silent.info.backend_pid)) == int(case["is_ended"])


@each_case("redaction-cases.json", "secrets")
def test_an_error_loses_its_secrets(case: Case, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in case.get("variables", {}).items():
        monkeypatch.setenv(name, value)
    assert without_secrets(case["text"]) == case["expected"]


@each_case("redaction-cases.json", "logs")
def test_a_log_quotes_no_value_that_the_handler_was_given(case: Case) -> None:
    assert for_log(case["text"], case["input"], "order-1") == case["expected"]
