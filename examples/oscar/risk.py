"""Another team's service, which knows nothing of Oscar. It refuses large orders."""

from sagamesh import Service
from sagamesh.psycopg import Psycopg, Tx

from events import OrderApproved, OrderPlaced, OrderRefused

PENCE_MAX = 10_000

service = Service("risk", Psycopg())


@service.subscriber()
def judge_order(tx: Tx[OrderApproved | OrderRefused], order: OrderPlaced) -> None:
    tx.publish((OrderApproved if order.pence <= PENCE_MAX else OrderRefused)(number=order.number))


if __name__ == "__main__":
    service.main()
