"""A service whose errors quote whatever they can, for `tests/e2e/leaks.rs`. The other two languages have the same."""

import os

from pydantic import BaseModel

from sagamesh import Call, Effects, Event, GaveUp, Personal, Reject, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

service = Service("python", Psycopg())


class Booked(Event, service="python", key="id", entry=True, end=True):
    id: str
    name: Personal[str]


class Invited(Event, service="python", key="id", entry=True):
    id: str
    name: Personal[str]


class Abandoned(Event, service="python", key="id", end=True):
    id: str
    reason: str


class Guest(BaseModel):
    name: Personal[str]
    password: str


@service.operation("POST /guests")
def sign_up(tx: Tx[Booked | Invited], guest: Guest) -> None:
    tx.publish(Booked(id="python-booking", name=guest.name))
    tx.publish(Invited(id="python-invitation", name=guest.name))


@service.operation("POST /refusals/{name}")
def refuse(tx: Tx, name: str, guest: Guest) -> None:
    try:
        tx.db.execute("insert into guest values (%s, %s, 9)", [name, guest.password])
    except Exception as error:
        raise RuntimeError(f"no seat for {guest.name} with {guest.password}") from error


@service.subscriber(attempts=2)
def seat(tx: Tx, booked: Booked) -> None:
    tx.db.execute("insert into guest values (%s, %s, 9)", [booked.name, os.environ["SMS_KEY"]])


def abandon(tx: Tx[Abandoned], invited: Invited, gave_up: GaveUp) -> None:
    tx.publish(Abandoned(id=invited.id, reason=gave_up.error))


@service.call(attempts=2, give_up=abandon)
def send_text(call: Call, invited: Invited) -> None:
    raise ConnectionError(f"503 for {os.environ['SMS_URL']} as {os.environ['SMS_KEY']} to {invited.name}")


@service.saga
class Invitation(Saga):
    name: str = ""

    @step()
    def invited(self, effects: Effects, event: Invited) -> None:
        self.name = event.name

    @step()
    def abandoned(self, tx: Tx, event: Abandoned) -> None:
        raise Reject(f"no mailbox for {self.name}")


if __name__ == "__main__":
    service.main()
