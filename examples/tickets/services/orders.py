"""Takes each order from its seats to its payment, and keeps the waiting list."""

from datetime import timedelta
from typing import Literal
from uuid import UUID

from sagamesh import Effects, Reply, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev

MOST_SEATS_WITHOUT_APPROVAL = 6

service = Service("orders", Psycopg(), events=ev, schema="services/orders.sql")


@service.operation("POST /orders", only_publishes=True)
def place_order(tx: Tx[ev.OrderPlaced], wish: ev.Wish) -> Reply:
    order = ev.OrderPlaced(order_id=tx.derive_id("order"), wish=wish)
    tx.publish(order)
    return Reply.accepted(order)


@service.operation("POST /orders/{order_id}/approve", only_publishes=True)
def approve_order(tx: Tx[ev.OrderApproved], order_id: UUID) -> None:
    tx.publish(ev.OrderApproved(order_id=order_id))


@service.operation("POST /orders/{order_id}/cancel", only_publishes=True)
def cancel_order(tx: Tx[ev.CancellationRequested], order_id: UUID) -> None:
    tx.publish(ev.CancellationRequested(order_id=order_id))


@service.saga
class Order(Saga):
    """Asks for one thing at a time. An answer that does not fit the stage is repeated, or comes too late."""

    stage: Literal["new", "holding", "approving", "paying", "confirmed", "cancelled"] = "new"

    def has_ended(self) -> bool:
        return self.stage in ("confirmed", "cancelled")

    @step()
    def placed(self, effects: Effects[ev.OrderExpired], event: ev.OrderPlaced) -> None:
        self.stage = "holding"
        effects.schedule(ev.OrderExpired(order_id=event.order_id), timedelta(days=1))

    @step()
    def held(self, effects: Effects[ev.ApprovalRequested | ev.PaymentRequested], event: ev.SeatsHeld) -> None:
        if self.stage != "holding":
            return
        if event.seats > MOST_SEATS_WITHOUT_APPROVAL:
            self.stage = "approving"
            effects.publish(ev.ApprovalRequested(order_id=event.order_id))
        else:
            self.stage = "paying"
            effects.publish(ev.PaymentRequested(order_id=event.order_id))

    @step()
    def approved(self, effects: Effects[ev.PaymentRequested], event: ev.OrderApproved) -> None:
        if self.stage == "approving":
            self.stage = "paying"
            effects.publish(ev.PaymentRequested(order_id=event.order_id))

    @step()
    def paid(self, effects: Effects[ev.OrderConfirmed | ev.PaymentUnneeded], event: ev.PaymentReceived) -> None:
        if self.stage == "paying":
            self.stage = "confirmed"
            effects.publish(ev.OrderConfirmed(order_id=event.order_id))
        else:
            effects.publish(ev.PaymentUnneeded(order_id=event.order_id))

    @step()
    def stopped(
        self, effects: Effects[ev.OrderCancelled], event: ev.SoldOut | ev.CancellationRequested | ev.OrderExpired
    ) -> None:
        if self.stage in ("holding", "approving", "paying"):
            self.stage = "cancelled"
            effects.publish(ev.OrderCancelled(order_id=event.order_id))


@service.subscriber()
def join_waiting_list(tx: Tx, event: ev.SoldOut) -> None:
    join = "insert into waiting (concert, seats, email) values (%(concert)s, %(seats)s, %(email)s)"
    tx.db.execute(join, event.wish.model_dump())


@service.subscriber()
def serve_waiting_list(tx: Tx[ev.OrderPlaced], event: ev.SeatsReleased) -> None:
    """Orders for the first fan whose wish fits. That order is a flow of its own, linked to the cancelled one."""
    take_first = """
        delete from waiting where place = (
            select place from waiting where concert = %s and seats <= %s order by place limit 1 for update skip locked
        ) returning seats, email"""
    for seats, email in tx.db.execute(take_first, [event.concert, event.free]):
        wish = ev.Wish(concert=event.concert, seats=seats, email=email)
        tx.start_flow(ev.OrderPlaced(order_id=tx.derive_id("order"), wish=wish))


if __name__ == "__main__":
    service.main()
