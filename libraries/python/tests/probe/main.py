"""The service that the suite in Rust runs on each adapter, which PROBE_ADAPTER names."""

import os
from contextlib import suppress
from datetime import datetime, timedelta
from importlib import import_module
from pathlib import Path
from typing import Any

from opentelemetry import trace
from pydantic import BaseModel

import probe_branches
import probe_events as ev
import probe_loans
from sagamesh import Effects, Join, Personal, Problem, Reject, Reply, Request, Saga, Service, Step, Tx, step
from sagamesh._patience import allow_patience

allow_patience()

HAS_BUG = bool(os.environ.get("PROBE_BUG"))

rows = import_module(f"on_{os.environ['PROBE_ADAPTER']}")
service: Service[Any] = Service("probe", rows.database, schema=Path(__file__).with_name("schema.sql"), batch=64)
service.publisher("import", ev.BatchRequested, ev.ParcelWeighed)
probe_loans.declare(service, rows)


class Work(BaseModel):
    id: str
    how: str


class Weight(BaseModel):
    grams: int


class NewOrder(BaseModel):
    id: str
    phone: Personal[str]
    wait_ms: int


class Part(BaseModel):
    part: str


class Hold(BaseModel):
    id: str


def tenant(request: Request) -> dict[str, str]:
    return {"tenant": request.header("x-tenant")} if "x-tenant" in request.headers else {}


def work_outcome(tx: Tx[Any], key: str) -> Reply | None:
    note = rows.find(tx.db, "work", key)
    return None if note is None else Reply.ok({"id": key, "note": note})


@service.operation("POST /work", context=tenant, outcome=work_outcome, batch=1)
def request_work(tx: Tx[Any, ev.WorkRequested], work: Work) -> Reply:
    rows.add(tx.db, "request", work.id, work.how)
    tx.publish(ev.WorkRequested(id=work.id, how=work.how))
    if work.how == "refuse":
        raise Problem.conflict("the probe refuses")
    if work.how == "crash":
        raise RuntimeError("the probe failed")
    if work.how == "resume":
        probe_branches.resume()
    return Reply.accepted({"id": work.id, "ticket": tx.derive_id("ticket")}).awaiting(work.id)


@service.operation("POST /parcels/{id}/weight", only_publishes=True, batch=64)
def weigh_parcel(tx: Tx[Any, ev.ParcelWeighedV2], id: str, weight: Weight) -> Reply:
    tx.publish(ev.ParcelWeighedV2(id=id, grams=weight.grams))
    return Reply.accepted({"id": id})


@service.operation("POST /orders", only_publishes=True, batch=64)
def place_order(tx: Tx[Any, ev.OrderPlaced], order: NewOrder) -> Reply:
    tx.publish(ev.OrderPlaced(id=order.id, phone=order.phone, wait_ms=order.wait_ms))
    return Reply.accepted({"id": order.id})


@service.operation("POST /orders/{id}/parts", only_publishes=True, batch=64)
def finish_part(tx: Tx[Any, ev.PartDone], id: str, body: Part) -> Reply:
    tx.publish(ev.PartDone(id=id, part=body.part))
    return Reply.accepted({"id": id})


@service.operation("POST /holds", batch=64)
def hold_seat(tx: Tx[Any, ev.SeatHeld | ev.HoldExpired], hold: Hold) -> Reply:
    rows.add(tx.db, "hold", hold.id, "")
    tx.publish(ev.SeatHeld(id=hold.id))
    tx.schedule(ev.HoldExpired(id=hold.id), timedelta(minutes=15))
    return Reply.accepted({"id": hold.id})


def work(tx: Tx[Any, ev.WorkDone], key: str, how: str) -> None:
    if how == "early":
        raise RuntimeError("the probe failed at once")
    span = trace.get_current_span().get_span_context()
    trace_id = trace.format_trace_id(span.trace_id) if span.is_valid else ""
    rows.add(tx.db, "work", key, f"{tx.context.get('tenant', '')}|{trace_id}")
    tx.publish(ev.WorkDone(id=key))
    if rows.find(tx.db, "fixed", key) is not None:
        return
    if how == "throw":
        raise RuntimeError("the probe failed")
    if how == "reject":
        raise Reject("the probe refuses")
    if how == "swallow":
        with suppress(Exception):
            rows.add(tx.db, "work", key, "forbidden")
    if how == "invalid":
        number: Any = 7
        tx.publish(ev.WorkDone(id=number))
    if how == "branch":
        probe_branches.abandon(tx, rows, key)
    if how == "misquery":
        probe_branches.misquery(tx, rows)
    if how == "saga":
        order = service.read_saga(Order, key)
        rows.add(tx.db, "phone", key, order.phone if order else "unseen")
    if how == "savepoint":
        probe_branches.use_savepoints(tx, rows, key)


@service.subscriber(batch=1, attempts=2, backoff="50ms")
def do_work(tx: Tx[Any, ev.WorkDone], event: ev.WorkRequested) -> None:
    work(tx, event.id, event.how)


@service.subscriber(batch=16, attempts=2, backoff=timedelta(milliseconds=50))
def do_batch(tx: Tx[Any, ev.WorkDone], event: ev.BatchRequested) -> None:
    work(tx, event.id, event.how)


@service.subscriber(read_model="weights", reset=lambda tx: rows.clear(tx.db, "weight"))
def note_weight(tx: Tx[Any], event: ev.ParcelWeighedV2) -> None:
    rows.add(tx.db, "weight", event.id, str(event.grams))


@service.subscriber()
def confirm_hold(tx: Tx[Any, ev.HoldConfirmed], event: ev.SeatHeld) -> None:
    if rows.find(tx.db, "hold", event.id) is None:
        raise Reject("there is no such hold")
    if not HAS_BUG and rows.find(tx.db, "released", event.id) is not None:
        return
    rows.add(tx.db, "confirmed", event.id, "")
    tx.cancel_scheduled(ev.HoldExpired, event.id)
    tx.publish(ev.HoldConfirmed(id=event.id))


@service.subscriber()
def expire_hold(tx: Tx[Any, ev.HoldReleased], event: ev.HoldExpired) -> None:
    if rows.find(tx.db, "confirmed", event.id) is None:
        rows.add(tx.db, "released", event.id, "")
        tx.publish(ev.HoldReleased(id=event.id))


@service.saga
class Order(Saga):
    phone: str = ""
    parts: Join = Join.of("a", "b")

    def has_ended(self) -> bool:
        return self.parts.has_ended

    @step()
    def placed(self, effects: Effects[ev.OrderExpired], event: ev.OrderPlaced) -> None:
        self.phone = event.phone
        effects.schedule(ev.OrderExpired(id=event.id), timedelta(milliseconds=event.wait_ms))

    @step()
    def decided(
        self,
        effects: Effects[ev.OrderCompleted | ev.OrderCancelled | ev.PartUndone],
        event: ev.PartDone | ev.OrderExpired,
    ) -> None:
        decision = self.parts.done(event.part) if isinstance(event, ev.PartDone) else self.parts.cancel()
        effects.publish_if(decision.completed, ev.OrderCompleted(id=event.id))
        effects.publish_if(decision.failed, ev.OrderCancelled(id=event.id))
        if not HAS_BUG:
            effects.publish_all(ev.PartUndone(id=event.id, part=part) for part in decision.undo)


service.flow("work", entry=ev.WorkRequested, ends=[ev.WorkDone], steps=[Step(ev.WorkRequested, [ev.WorkDone])])
service.flow("batch", entry=ev.BatchRequested, ends=[ev.WorkDone], steps=[Step(ev.BatchRequested, [ev.WorkDone])])
service.flow("parcel", entry=ev.ParcelWeighed, ends=[ev.ParcelWeighed])
order_ends, hold_ends = (ev.OrderCompleted, ev.OrderCancelled), (ev.HoldConfirmed, ev.HoldReleased)
undone = Step(ev.PartDone, [ev.PartUndone], given=ev.OrderCancelled)
service.flow("order", entry=ev.OrderPlaced, ends=order_ends, steps=[Step(ev.OrderPlaced, order_ends), undone])
service.flow("hold", entry=ev.SeatHeld, ends=hold_ends, steps=[Step(ev.SeatHeld, hold_ends)])

if os.environ.get("PROBE_CRON"):

    @service.cron("* * * * * *")
    def tick(effects: Effects[ev.ClockTicked], due: datetime) -> None:
        effects.publish(ev.ClockTicked(id=str(int(due.timestamp()))))

    service.flow("tick", entry=ev.ClockTicked, ends=[ev.ClockTicked])

if __name__ == "__main__":
    service.main(rows.application(service))
