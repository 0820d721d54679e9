"""Three sound flows that look like faults: a pool of equal bikes, a waiting period, and a stock with one mug."""

from datetime import timedelta

from sagamesh import Event, Service
from sagamesh.psycopg import Psycopg, Tx


class Flow(Event, key="id"):
    id: str


class Hired(Flow, service="probe", entry=True):
    """Somebody wants any bike."""


class Taken(Flow, service="probe"):
    """They have one."""


class NoBike(Flow, service="probe", failure=True, end=True):
    """All are taken."""


class Returned(Flow, service="probe", end=True):
    """It is free again."""


class Applied(Flow, service="probe", entry=True):
    """Somebody applies for a permit."""


class WaitOver(Flow, service="probe"):
    """The waiting period is over."""


class CheckAsked(Flow, service="probe"):
    """The application is to be checked."""


class Accepted(Flow, service="probe", rests=True):
    """The permit waits to be picked up."""


class Denied(Flow, service="probe", failure=True, end=True):
    """There is no permit."""


class PickedUp(Flow, service="probe", end=True):
    """They have the permit."""


class Placed(Flow, service="probe", entry=True):
    """Somebody orders a mug."""

    sku: str


class Confirmed(Flow, service="probe", end=True):
    """They get it."""


class SoldOut(Flow, service="probe", failure=True, end=True):
    """None is left."""


service = Service("probe", Psycopg(), schema="tests/probe/incidents.sql")
service.capture("stock", keys={"sku": "sku"}, as_found=True)


@service.operation("POST /rides/{id}")
def hire(tx: Tx[Hired], id: str) -> None:
    tx.publish(Hired(id=id))


@service.subscriber()
def take(tx: Tx[Taken | NoBike], ride: Hired) -> None:
    free = "select id from bike where rider is null order by id limit 1 for update skip locked"
    taken = tx.db.execute(f"update bike set rider = %s, rides = rides + 1 where id = ({free})", [ride.id]).rowcount
    tx.publish((Taken if taken else NoBike)(id=ride.id))


@service.subscriber()
def give_back(tx: Tx[Returned], ride: Taken) -> None:
    tx.db.execute("update bike set rider = null where rider = %s", [ride.id])
    tx.publish(Returned(id=ride.id))


@service.operation("POST /permits/{id}")
def apply(tx: Tx[Applied | WaitOver], id: str) -> None:
    tx.publish(Applied(id=id))
    tx.schedule(WaitOver(id=id), timedelta(milliseconds=100))


@service.subscriber()
def ask(tx: Tx[CheckAsked], application: WaitOver) -> None:
    tx.publish(CheckAsked(id=application.id))


@service.subscriber()
def decide(tx: Tx[Accepted | Denied], application: CheckAsked) -> None:
    tx.publish((Accepted if tx.db.execute("select from permit").rowcount else Denied)(id=application.id))


@service.operation("POST /permits/{id}/pickup")
def pick_up(tx: Tx[PickedUp], id: str) -> None:
    tx.publish(PickedUp(id=id))


@service.operation("POST /orders/{id}/{sku}")
def place(tx: Tx[Placed], id: str, sku: str) -> None:
    tx.publish(Placed(id=id, sku=sku))


@service.subscriber()
def confirm(tx: Tx[Confirmed | SoldOut], order: Placed) -> None:
    [(items,)] = tx.db.execute("select items from stock where sku = %s for update", [order.sku])
    tx.db.execute("update stock set items = items - 1 where sku = %s and items > 0", [order.sku])
    tx.publish((Confirmed if items else SoldOut)(id=order.id))


if __name__ == "__main__":
    service.main()
