"""The builds of `ledger.rs`, on the library for Python."""

import os

from sagamesh import Call, Event, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

BUILD = os.environ["BUILD"]
service = Service("ledger", Psycopg(), batch=256)


class OfOrder(Event, key="id"):
    id: str
    customer: str


class Placed(OfOrder, service="ledger"): ...


class Paid(OfOrder, service="ledger"): ...


class Closed(OfOrder, service="ledger"): ...


class Billed(OfOrder, service="ledger"): ...


class Mailed(OfOrder, service="ledger"): ...


def note(tx: Tx, work: str, event: OfOrder) -> None:
    tx.db.execute("insert into done (work, id) values (%s, %s::int)", [work, event.id])


def noting(name: str, on: type[OfOrder]) -> None:
    def handle(tx: Tx, event: OfOrder) -> None:
        note(tx, name, event)

    handle.__annotations__["event"] = on
    service.subscriber(name)(handle)


def charge(call: Call, event: Placed) -> None: ...


def charge_card(call: Call, event: Placed) -> None: ...


def record_charge(tx: Tx, event: Placed, result: None) -> None:
    note(tx, "charge", event)


def bill_and_mail(tx: Tx[Mailed], event: Placed) -> None:
    note(tx, "bill", event)
    note(tx, "mail", event)


def bill(tx: Tx[Billed], event: Placed) -> None:
    note(tx, "bill", event)
    tx.publish(Billed(id=event.id, customer=event.customer))


def mail(tx: Tx[Mailed], event: Billed) -> None:
    note(tx, "mail", event)


def mail_at_once(tx: Tx[Mailed], event: Placed) -> None:
    note(tx, "mail", event)


class Order(Saga):
    steps: str = ""

    @step()
    def seen(self, tx: Tx, event: Placed | Closed) -> None:
        self.steps += "placed " if isinstance(event, Placed) else "closed "


class Purchase(Order): ...


class ByCustomer(Order, name="order", key="customer"): ...


class WithPayment(Order, name="order"):
    @step()
    def paid(self, tx: Tx, event: Paid) -> None:
        self.steps += "paid "


service.publisher("feed", Placed, Paid, Closed)
if BUILD == "new":
    service.call("charge", record=record_charge)(charge_card)
    service.saga(WithPayment)
    service.subscriber()(bill)
    service.subscriber()(mail)
    noting("ship-paid", Paid)
    noting("tally", Closed)
else:
    service.call(record=record_charge)(charge_card if BUILD == "renamed" else charge)
    service.saga({"renamed-saga": Purchase, "other-key": ByCustomer}.get(BUILD, Order))
    if BUILD == "split":
        service.subscriber()(bill)
        service.subscriber("mail")(mail_at_once)
    else:
        service.subscriber("bill")(bill_and_mail)
    noting("ship", Paid if BUILD == "moved" else Placed)
    noting("count", Closed)
    noting("audit", Placed)

if __name__ == "__main__":
    service.main()
