"""Charges the customer."""

from sagamesh import Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from lean import HAS_STEPS, statement

CHARGE = statement("charge")

service = Service("payments", Psycopg(), events=ev)


def charge(tx: Tx[ev.OrderPaid], order: ev.OrderPlaced) -> None:
    CHARGE(tx.db, [order.order_id, order.customer_id, order.total])
    tx.publish(ev.OrderPaid(order_id=order.order_id, sku=order.sku, quantity=order.quantity))


class Payment(Saga):
    charged: bool = False

    def has_ended(self) -> bool:
        return self.charged

    @step()
    def on_placed(self, tx: Tx[ev.OrderPaid], order: ev.OrderPlaced) -> None:
        charge(tx, order)
        self.charged = True


if HAS_STEPS:
    service.saga(Payment)
else:
    service.subscriber()(charge)

if __name__ == "__main__":
    service.main()
