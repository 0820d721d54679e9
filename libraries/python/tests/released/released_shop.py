"""A service as it was written for 0.2.0. The folder 0.2.0 has what that release's library and `sync` made of it."""

import re
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from typing import Annotated
from uuid import UUID

from pydantic import AfterValidator, Field

from sagamesh import Effects, Event, Model, Personal, Saga, Service, step
from sagamesh.psycopg import Psycopg

Cents = Annotated[int, AfterValidator(lambda euros: euros * 100)]


class Size(StrEnum):
    SMALL = "small"


class Policy(Model):
    keep_days: int | None = Field(default=30, description="None for ever.")


@dataclass
class Contact:
    phone: Annotated[Personal[str], Field(description="The number.")]


class Paid(Event, service="shop", key="id"):
    """An order was paid."""

    id: UUID = Field(description="The order.")
    price: Decimal = Field(gt=0, description="In euros.")
    term: timedelta | None = Field(default=None, description="The time to pay.")
    currency: str = Field(pattern=re.compile("^[a-z]{3}$", re.IGNORECASE), description="The currency.")
    size: Personal[Size] = Field(description="The size.")
    policies: list[Policy] = Field(max_length=8, description="The policies.")
    amount: Cents = Field(description="In euros.")
    contact: Contact = Field(description="The buyer.")


mesh = Service("shop", Psycopg())


@mesh.cron("@daily")
def pay(effects: Effects[Paid], due: datetime) -> None:
    pass


@mesh.saga
class Bill(Saga):
    fee: Cents = 0

    @step()
    def paid(self, effects: Effects, event: Paid) -> None:
        pass
