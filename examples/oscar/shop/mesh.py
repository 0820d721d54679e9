"""Connects Oscar to the mesh: its checkout publishes, and the verdict of `risk` moves the order on."""

from typing import Any

from django.db import connection, transaction
from django.dispatch import receiver
from oscar.apps.order.signals import order_placed
from oscar.core.loading import get_class, get_model
from sagamesh import Service
from sagamesh.django import Django, Tx

from events import OrderAccepted, OrderApproved, OrderCancelled, OrderPlaced, OrderRefused

service = Service("shop", Django())
checkout = service.publisher("checkout", OrderPlaced)


@receiver(order_placed)
def publish_order(order: Any, **_: Any) -> None:
    # Oscar catches a receiver's errors. Without a savepoint, an error here still rolls back the request, and the order.
    with transaction.atomic(savepoint=False), checkout.within(connection) as tx:
        tx.publish(OrderPlaced(number=str(order.number), pence=int(order.total_incl_tax * 100)))


def locked_order(number: str) -> Any:
    return get_model("order", "Order").objects.select_for_update().get(number=number)


@service.subscriber()
def accept_order(tx: Tx[OrderAccepted], event: OrderApproved) -> None:
    locked_order(event.number).set_status("Accepted")
    tx.publish(OrderAccepted(number=event.number))


@service.subscriber()
def cancel_order(tx: Tx[OrderCancelled], event: OrderRefused) -> None:
    order = locked_order(event.number)
    get_class("order.processing", "EventHandler")().cancel_stock_allocations(order)
    order.set_status("Cancelled")
    tx.publish(OrderCancelled(number=event.number))
