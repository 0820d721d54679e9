"""The events of the team `shop`."""

from uuid import UUID

from pydantic import Field
from sagamesh import Event


class Placed(Event, service="shop", key="id", entry=True):
    """An order is placed."""

    id: UUID = Field(description="The order.")
    euros: int = Field(description="The price.")


class Expired(Event, service="shop", key="id"):
    """The time to pay is over."""

    id: UUID = Field(description="The order.")


class Confirmed(Event, service="shop", key="id", end=True):
    """The order is paid."""

    id: UUID = Field(description="The order.")


class Cancelled(Event, service="shop", key="id", end=True, undo=True):
    """The order is cancelled."""

    id: UUID = Field(description="The order.")


class ChargeUnneeded(Event, service="shop", key="id"):
    """A cancelled order was charged."""

    id: UUID = Field(description="The order.")


class PageListed(Event, service="shop", key="id", entry=True, end=True):
    """A page of orders is listed."""

    id: UUID = Field(description="The page.")


class Listed(Event, service="shop", key="id", after_end=True):
    """The current state of an order, for a subscriber that has missed its events."""

    id: UUID = Field(description="The order.")
    euros: int = Field(description="The price.")
