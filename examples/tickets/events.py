"""The events of all three services. Their roles are all that the tools need to follow an order."""

from typing import Annotated
from uuid import UUID

from pydantic import Field
from sagamesh import Event, Model, Personal

Concert = Annotated[str, Field(pattern=r"^[a-z0-9-]{1,40}$", description="The concert.")]
Seats = Annotated[int, Field(ge=1, le=100, description="How many seats.")]


class Wish(Model):
    """The seats that a fan wants."""

    concert: Concert
    seats: Seats
    email: Personal[str] = Field(pattern=r"^\S+@\S+$", description="The fan's address.")


class OrderEvent(Event, key="order_id"):
    order_id: UUID = Field(description="The order.")


class OrderPlaced(OrderEvent, service="orders", entry=True):
    """A fan has ordered seats, or their turn on the waiting list has come."""

    wish: Wish = Field(description="The seats that are ordered.")


class SeatsHeld(OrderEvent, service="seats", undone_by="seats_released"):
    """The seats are kept for the order."""

    seats: Seats


class SoldOut(OrderEvent, service="seats", failure=True):
    """The concert has too few seats on sale."""

    wish: Wish = Field(description="The seats that were ordered.")


class ApprovalRequested(OrderEvent, service="orders", rests=True):
    """A large order waits for someone at the box office."""


class OrderApproved(OrderEvent, service="orders"):
    """Someone at the box office has agreed to the order."""


class PaymentRequested(OrderEvent, service="orders"):
    """The order can be paid."""


class CheckoutOpened(OrderEvent, service="payments", rests=True):
    """The order waits for the fan to pay."""


class PaymentReceived(OrderEvent, service="payments", undone_by="payment_refunded"):
    """The payment provider has the fan's money."""


class OrderConfirmed(OrderEvent, service="orders", end=True):
    """The fan has their tickets."""


class CancellationRequested(OrderEvent, service="orders", offered=True):
    """The fan, the box office or an operator wants to stop the order."""


class OrderExpired(OrderEvent, service="orders"):
    """The time for completing the order is over."""


class OrderCancelled(OrderEvent, service="orders", failure=True, end=True):
    """The order will get no tickets."""


class SeatsReleased(OrderEvent, service="seats", undo=True):
    """The seats of a cancelled order are on sale again."""

    concert: Concert
    free: int = Field(description="How many seats the concert now has on sale.")


class PaymentUnneeded(OrderEvent, service="orders", after_end=True):
    """A cancelled order has been paid."""


class ConcertCancelled(Event, service="seats", key="concert", entry=True, end=True):
    """The concert will not take place."""

    concert: Concert


class TicketsVoided(OrderEvent, service="seats", after_end=True):
    """The tickets of a confirmed order are for a cancelled concert."""


class PaymentRefunded(OrderEvent, service="payments", undo=True, after_end=True):
    """The fan has their money back."""
