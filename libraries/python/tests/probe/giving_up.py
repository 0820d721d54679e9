"""A saga with a deadline, and a call whose bank is down for the order `down`."""

from datetime import timedelta

from probe_events import Keyed
from sagamesh import Call, Effects, GaveUp, Personal, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

service = Service("probe", Psycopg())


class Placed(Keyed, service="probe", entry=True):
    payer: Personal[str]


class Approved(Keyed, service="probe"):
    pass


class Abandoned(Keyed, service="probe"):
    idempotency_key: str
    error: str


class Expired(Keyed, service="probe"):
    pass


class Confirmed(Keyed, service="probe", end=True):
    pass


class Cancelled(Keyed, service="probe", end=True, undo=True):
    pass


@service.operation("POST /orders", only_publishes=True)
def place(tx: Tx[Placed], order: Placed) -> None:
    tx.publish(order)


def abandon(tx: Tx[Abandoned], order: Placed, gave_up: GaveUp) -> None:
    tx.publish(Abandoned(id=order.id, idempotency_key=gave_up.idempotency_key, error=gave_up.error))


@service.call(backoff="1h", give_up=abandon, give_up_after=timedelta(seconds=2))
def ask_bank(call: Call[Approved | Abandoned], order: Placed) -> None:
    if order.id == "down":
        raise ConnectionError(f"the bank of {order.payer} is down")
    call.publish(Approved(id=order.id))


@service.saga
class Order(Saga):
    is_decided: bool = False

    def has_ended(self) -> bool:
        return self.is_decided

    @step()
    def placed(self, effects: Effects[Expired], order: Placed) -> None:
        effects.schedule(Expired(id=order.id), timedelta(hours=1))

    @step()
    def decide(self, effects: Effects[Confirmed | Cancelled], event: Approved | Abandoned | Expired) -> None:
        if not self.is_decided:
            effects.publish(Confirmed(id=event.id) if isinstance(event, Approved) else Cancelled(id=event.id))
        self.is_decided = True


if __name__ == "__main__":
    service.main()
