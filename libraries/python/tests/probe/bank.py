"""Orders that a bank has to charge before a deadline. The bank is away for an order while the file `away-ID` exists."""

from datetime import timedelta
from pathlib import Path

from sagamesh import Call, Event, GaveUp, Problem, Service
from sagamesh.psycopg import Psycopg, Tx


class Order(Event, key="id"):
    id: str


class Placed(Order, service="probe", entry=True):
    """An order is placed."""

    sku: str
    cents: int


class Due(Order, service="probe"):
    """Its time is up."""


class Paid(Order, service="probe", end=True):
    """The bank has charged it."""


class Cancelled(Order, service="probe", end=True):
    """It will not be charged."""


service = Service("probe", Psycopg(), schema="tests/probe/incidents.sql")
service.capture("price", keys={"sku": "sku"})


@service.operation("POST /orders/{id}/{sku}")
def place(tx: Tx[Placed | Due], id: str, sku: str) -> None:
    price = tx.db.execute("select cents from price where sku = %s", [sku]).fetchone()
    price = price or tx.db.execute("select cents from offer where sku = %s", [sku]).fetchone()
    if price is None:
        raise Problem(404, "no such product")
    tx.db.execute("insert into orders (id) values (%s)", [id])
    tx.publish(Placed(id=id, sku=sku, cents=price[0]))
    tx.schedule(Due(id=id), timedelta(hours=1))


def note_charge(tx: Tx[Paid], order: Placed, _charge: str) -> None:
    tx.db.execute("update orders set state = 'paid' where id = %s", [order.id])
    tx.publish(Paid(id=order.id))


def cancel(tx: Tx[Cancelled], order: Placed, _: GaveUp) -> None:
    """The fix, which the test passes as `give_up`."""
    expire(tx, Due(id=order.id))


@service.call(record=note_charge, attempts=3, backoff="10ms")
def charge(_: Call, order: Placed) -> str:
    if Path(f"away-{order.id}").exists():
        raise TimeoutError("the bank is away")
    return "charged"


@service.subscriber()
def expire(tx: Tx[Cancelled], due: Due) -> None:
    if tx.db.execute("update orders set state = 'cancelled' where id = %s and state = 'open'", [due.id]).rowcount:
        tx.publish(Cancelled(id=due.id))


if __name__ == "__main__":
    service.main()
