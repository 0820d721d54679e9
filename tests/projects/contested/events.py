"""The events of a sale, which checks and later takes, and of a booking, which holds and may give back."""

from datetime import date

from pydantic import Field
from sagamesh import Event


class DeskEvent(Event, key="order"):
    order: str = Field(description="The order's name.")


class Placed(DeskEvent, service="desk", entry=True):
    """A customer wants an item."""

    item: str = Field(description="The table from which it is taken.")


class Checked(DeskEvent, service="desk"):
    """The item was there."""

    item: str = Field(description="The table from which it is taken.")
    seen: int = Field(description="How many were left.")


class Requested(DeskEvent, service="desk", entry=True):
    """A guest wants a room."""

    until: date = Field(description="The last day.")


class Held(DeskEvent, service="desk", undone_by="released"):
    """The room is set aside."""


class Declined(DeskEvent, service="desk", failure=True):
    """The guest has not paid."""


class Released(DeskEvent, service="desk", undo=True, end=True):
    """The room is free again."""


class Refused(DeskEvent, service="desk", failure=True, end=True):
    """Nothing is left."""


class Sold(DeskEvent, service="desk", end=True):
    """The customer has the item or the room."""
