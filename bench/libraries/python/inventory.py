"""Reserves the product."""

from sagamesh import Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from lean import HAS_STEPS, statement

RESERVE = statement("reserve")

service = Service("inventory", Psycopg(), events=ev)


def reserve(tx: Tx[ev.StockReserved], order: ev.OrderPaid) -> None:
    RESERVE(tx.db, [order.order_id, order.sku, order.quantity])
    tx.publish(ev.StockReserved(order_id=order.order_id))


class Reservation(Saga):
    reserved: bool = False

    def has_ended(self) -> bool:
        return self.reserved

    @step()
    def on_paid(self, tx: Tx[ev.StockReserved], order: ev.OrderPaid) -> None:
        reserve(tx, order)
        self.reserved = True


if HAS_STEPS:
    service.saga(Reservation)
else:
    service.subscriber()(reserve)

if __name__ == "__main__":
    service.main()
