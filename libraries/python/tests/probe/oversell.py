"""Orders that take an item from the stock without locking it, and are then charged in batches."""

from sagamesh import Event, Service
from sagamesh.psycopg import Psycopg, Tx


class Order(Event, key="id"):
    id: str


class Placed(Order, service="probe", entry=True):
    """An order is placed."""

    sku: str


class Reserved(Order, service="probe"):
    """It has its item."""

    till: str


class SoldOut(Order, service="probe", end=True):
    """No item was left."""


class Charged(Order, service="probe", end=True):
    """It is paid."""

    receipt: int


service = Service("probe", Psycopg(), schema="tests/probe/incidents.sql")
service.capture("stock", keys={"sku": "sku"}, as_found=True)
service.capture("till", keys={"name": "till"}, as_found=True)


@service.operation("POST /orders/{id}/{sku}")
def place(tx: Tx[Placed], id: str, sku: str) -> None:
    tx.publish(Placed(id=id, sku=sku))


@service.subscriber(batch=1)
def reserve(tx: Tx[Reserved | SoldOut], order: Placed) -> None:
    if tx.db.execute("select 1 from stock where sku = %s and items > 0", [order.sku]).fetchone():
        tx.db.execute("update stock set items = items - 1 where sku = %s", [order.sku])
        tx.publish(Reserved(id=order.id, till=order.sku))
    else:
        tx.publish(SoldOut(id=order.id))


@service.subscriber(batch=16)
def charge(tx: Tx[Charged], order: Reserved) -> None:
    [(receipt,)] = tx.db.execute("update till set sales = sales + 1 where name = %s returning sales", [order.till])
    tx.publish(Charged(id=order.id, receipt=receipt))


if __name__ == "__main__":
    service.main()
