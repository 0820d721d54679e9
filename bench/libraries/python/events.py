from uuid import UUID

from sagamesh import Event


class OrderEvent(Event, key="order_id"):
    order_id: UUID


class OrderPlaced(OrderEvent, service="orders", entry=True):
    """A customer has ordered one product."""

    customer_id: UUID
    total: int
    sku: str
    quantity: int


class OrderPaid(OrderEvent, service="payments"):
    """The customer's account was charged."""

    sku: str
    quantity: int


class StockReserved(OrderEvent, service="inventory", end=True):
    """The product was reserved."""
