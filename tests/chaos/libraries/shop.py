"""The three services of a small shop, of which SERVICE selects one. shop.ts is the same in TypeScript.

The key of every event is its customer, so a key has many events in flight, for several subscribers.
"""

import os
from typing import Any

import psycopg
from pydantic import BaseModel
from sagamesh import Event, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

ADD = """
    insert into account (owner, balance) values (%s, %s)
    on conflict (owner) do update set balance = account.balance + excluded.balance"""
SET = """
    insert into account (owner, balance) values (%s, %s)
    on conflict (owner) do update set balance = excluded.balance"""


class NewOrder(BaseModel):
    order_id: int
    customer: str
    seller: str
    quantity: int
    total: int


class Restock(BaseModel):
    quantity: int


class Order(Event, key="customer"):
    order_id: int
    customer: str
    seller: str
    quantity: int
    total: int


class Placed(Order, service="orders", entry=True):
    """A customer has ordered."""


class Charged(Order, service="payments"):
    """The customer has paid."""


class Sold(Order, service="inventory", end=True):
    """The seller has the money."""


class Refused(Order, service="inventory"):
    """The order asks for too many items."""


class Refunded(Order, service="payments", end=True):
    """The customer has the money back."""


orders = Service("orders", Psycopg())
payments = Service("payments", Psycopg())
inventory = Service("inventory", Psycopg())


def note(tx: Tx[Any], cause: str, order: NewOrder | Order) -> None:
    insert = "insert into effect (cause, customer, order_id) values (%s, %s, %s)"
    tx.db.execute(insert, [cause, order.customer, order.order_id])


@orders.operation("POST /orders", batch=128)
def place(tx: Tx[Placed], order: NewOrder) -> None:
    note(tx, "request", order)
    tx.db.execute("insert into orders (order_id, status) values (%s, 'pending')", [order.order_id])
    tx.publish(Placed(**order.model_dump()))


@orders.saga
class Customer(Saga):
    spent: int = 0

    @step()
    def on_sold(self, tx: Tx, order: Sold) -> None:
        note(tx, "sold", order)
        self.spent += order.total
        tx.db.execute(SET, [order.customer, self.spent])
        tx.db.execute("update orders set status = 'confirmed' where order_id = %s", [order.order_id])


@orders.subscriber()
def cancel(tx: Tx, order: Refunded) -> None:
    note(tx, "refunded", order)
    tx.db.execute("update orders set status = 'cancelled' where order_id = %s", [order.order_id])


@payments.subscriber()
def charge(tx: Tx[Charged], order: Placed) -> None:
    note(tx, "placed", order)
    tx.db.execute(ADD, [order.customer, -order.total])
    tx.publish(Charged(**order.model_dump()))


@payments.subscriber()
def refund(tx: Tx[Refunded], order: Refused) -> None:
    note(tx, "refused", order)
    tx.db.execute(ADD, [order.customer, order.total])
    tx.publish(Refunded(**order.model_dump()))


@inventory.subscriber()
def sell(tx: Tx[Sold | Refused], order: Charged) -> None:
    """Takes any database error for a refusal, so a batch's wait for the seller's row must never reach it as one."""
    note(tx, "charged", order)
    try:
        with tx.db.transaction():
            tx.db.execute(ADD, [order.seller, order.total])
            tx.db.execute("insert into sale (order_id, quantity) values (%s, %s)", [order.order_id, order.quantity])
    except psycopg.DatabaseError:
        tx.publish(Refused(**order.model_dump()))
    else:
        tx.publish(Sold(**order.model_dump()))


@inventory.operation("POST /stock/{sku}/restocks")
def restock(tx: Tx, sku: str, body: Restock) -> None:
    tx.db.execute("update stock set on_hand = on_hand + %s where sku = %s", [body.quantity, sku])


if __name__ == "__main__":
    {"orders": orders, "payments": payments, "inventory": inventory}[os.environ["SERVICE"]].main()
