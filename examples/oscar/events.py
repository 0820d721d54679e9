"""The events of an order."""

from pydantic import Field
from sagamesh import Event


class OrderEvent(Event, key="number"):
    number: str = Field(max_length=128, description="Oscar's order number.")


class OrderPlaced(OrderEvent, service="shop", entry=True):
    """A customer has checked out, and the order's stock is allocated."""

    pence: int = Field(ge=0, le=10**12, description="The order's total.")


class OrderApproved(OrderEvent, service="risk"):
    """The order may be shipped."""


class OrderRefused(OrderEvent, service="risk", failure=True):
    """The order is too large for a guest."""


class OrderAccepted(OrderEvent, service="shop", end=True):
    """The warehouse may pack the order."""


class OrderCancelled(OrderEvent, service="shop", end=True):
    """The order's stock is on sale again."""
