"""Learns of payments from the provider's webhook, and refunds them."""

from uuid import UUID

from pydantic import BaseModel
from sagamesh import Problem, Reject, Service
from sagamesh.psycopg import Psycopg, Tx

import events as ev

service = Service("payments", Psycopg(), events=ev, schema="services/payments.sql")


@service.subscriber()
def open_checkout(tx: Tx[ev.CheckoutOpened], order: ev.PaymentRequested) -> None:
    tx.db.execute("insert into checkout (order_id, state) values (%s, 'open')", [order.order_id])
    tx.publish(ev.CheckoutOpened(order_id=order.order_id))


class Payment(BaseModel):
    order_id: UUID


@service.operation("POST /webhooks/paid")
def note_payment(tx: Tx[ev.PaymentReceived], payment: Payment) -> None:
    """The provider may send a webhook twice, and only the first finds the checkout open."""
    tx.continue_flow(payment.order_id)
    if not tx.db.execute("select 1 from checkout where order_id = %s", [payment.order_id]).rowcount:
        raise Problem.conflict("the checkout is not open yet")  # The provider sends a refused webhook again.
    pay = "update checkout set state = 'paid' where order_id = %s and state = 'open'"
    if tx.db.execute(pay, [payment.order_id]).rowcount:
        tx.publish(ev.PaymentReceived(order_id=payment.order_id))


@service.subscriber()
def refund_late_payment(tx: Tx[ev.PaymentRefunded], order: ev.PaymentUnneeded) -> None:
    refund(tx, order.order_id)


@service.subscriber()
def refund_tickets(tx: Tx[ev.PaymentRefunded], order: ev.TicketsVoided) -> None:
    refund(tx, order.order_id)


def refund(tx: Tx[ev.PaymentRefunded], order_id: UUID) -> None:
    pay_back = "update checkout set state = 'refunded' where order_id = %s and state = 'paid'"
    if not tx.db.execute(pay_back, [order_id]).rowcount:
        raise Reject("the order has no payment to refund")
    tx.publish(ev.PaymentRefunded(order_id=order_id))


if __name__ == "__main__":
    service.main()
