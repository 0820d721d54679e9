"""Places and confirms orders."""

from uuid import UUID

from psycopg.types.json import Jsonb
from pydantic import BaseModel
from sagamesh import Effects, Reply, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from lean import HAS_BATCH, HAS_STEPS, statement

PLACE = statement("place")
CONFIRM = statement("confirm")

service = Service("orders", Psycopg(), events=ev)


class Line(BaseModel):
    sku: str
    quantity: int
    unit_price: int


class NewOrder(BaseModel):
    customer_id: UUID
    currency: str
    lines: tuple[Line]


@service.operation("POST /orders", batch=128 if HAS_BATCH else None)
def place(tx: Tx[ev.OrderPlaced], order: NewOrder) -> Reply:
    (line,) = order.lines
    order_id = tx.derive_id("order")
    total = line.quantity * line.unit_price
    PLACE(tx.db, [order_id, order.customer_id, order.currency, total, Jsonb([line.model_dump()])])
    placed = ev.OrderPlaced(
        order_id=order_id, customer_id=order.customer_id, total=total, sku=line.sku, quantity=line.quantity
    )
    tx.publish(placed)
    return Reply.accepted(placed)


class Pause(BaseModel):
    seconds: float


@service.operation("POST /orders/wait")
def wait(tx: Tx, pause: Pause) -> None:
    """The operation of `bench overload`."""
    tx.db.execute("select pg_sleep(%s)", [pause.seconds])


def confirm(tx: Tx, order: ev.StockReserved) -> None:
    CONFIRM(tx.db, [order.order_id])


class Order(Saga):
    paid: bool = False
    reserved: bool = False

    def has_ended(self) -> bool:
        return self.paid and self.reserved

    @step()
    def on_paid(self, effects: Effects, order: ev.OrderPaid) -> None:
        self.paid = True

    @step()
    def on_reserved(self, tx: Tx, order: ev.StockReserved) -> None:
        confirm(tx, order)
        self.reserved = True


if HAS_STEPS:
    service.saga(Order)
else:
    service.subscriber()(confirm)

if __name__ == "__main__":
    service.main()
