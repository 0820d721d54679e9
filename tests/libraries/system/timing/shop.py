"""An order is paid before its deadline, and shipped after a grace period. The variable BUGS plants faults."""

import os
from datetime import timedelta

from sagamesh import Event, Problem, Service
from sagamesh.psycopg import Psycopg, Tx

BUGS = os.environ.get("BUGS", "").split(",")


class OrderEvent(Event, key="id"):
    id: str


class Placed(OrderEvent, service="shop", entry=True): ...


class Opened(OrderEvent, service="shop", rests=True): ...


class Paid(OrderEvent, service="shop"): ...


class Expired(OrderEvent, service="shop"): ...


class GraceOver(OrderEvent, service="shop"): ...


class Ready(OrderEvent, service="shop", rests=True): ...


class Cancelled(OrderEvent, service="shop", failure=True, end=True): ...


class Shipped(OrderEvent, service="shop", end=True): ...


service = Service("shop", Psycopg(), schema="shop.sql")
MOVE = "update orders set status = %s where id = %s and status = any(%s)"


@service.operation("POST /orders/{id}")
def place(tx: Tx[Placed], id: str) -> None:
    tx.publish(Placed(id=id))


@service.subscriber()
def open_payment(tx: Tx[Opened | Expired], event: Placed) -> None:
    tx.db.execute("insert into orders values (%s, 'open')", [event.id])
    tx.publish(Opened(id=event.id))
    tx.schedule(Expired(id=event.id), timedelta(hours=1))


@service.operation("POST /orders/{id}/pay")
def pay(tx: Tx[Paid | GraceOver], id: str) -> None:
    if "webhook" not in BUGS and not tx.db.execute("select 1 from orders where id = %s", [id]).rowcount:
        raise Problem.conflict("not open yet")
    if tx.db.execute(MOVE, ["paid", id, ["open"]]).rowcount:
        tx.publish(Paid(id=id))
        tx.schedule(GraceOver(id=id), timedelta(minutes=15))
        if "uncancelled" not in BUGS:
            tx.cancel_scheduled(Expired, id)


@service.subscriber()
def expire(tx: Tx[Cancelled], event: Expired) -> None:
    if tx.db.execute(MOVE, ["cancelled", event.id, ["open", "paid"] if "deadline" in BUGS else ["open"]]).rowcount:
        tx.publish(Cancelled(id=event.id))


@service.subscriber()
def release(tx: Tx[Ready], event: GraceOver) -> None:
    if tx.db.execute(MOVE, ["ready", event.id, ["paid"]]).rowcount:
        tx.publish(Ready(id=event.id))


@service.operation("POST /orders/{id}/ship")
def ship(tx: Tx[Shipped], id: str) -> None:
    if not tx.db.execute(MOVE, ["shipped", id, ["ready"]]).rowcount:
        raise Problem.conflict("not ready")
    tx.publish(Shipped(id=id))


if __name__ == "__main__":
    service.main()
