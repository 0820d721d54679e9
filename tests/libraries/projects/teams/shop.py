"""The service of the team `shop`. Its saga has a planted bug, which only shows together with `bank`."""

from datetime import timedelta
from uuid import UUID

from pydantic import BaseModel
from sagamesh import Effects, Join, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from generated.events import Charged

service = Service("shop", Psycopg(), events=ev, schema="services/shop.sql")


class NewOrder(BaseModel):
    euros: int


@service.operation("POST /orders")
def place(tx: Tx[ev.Placed], body: NewOrder) -> None:
    order = ev.Placed(id=tx.derive_id("order"), euros=body.euros)
    tx.db.execute("insert into orders values (%s, %s)", [order.id, order.euros])
    tx.publish(order)


@service.saga
class Order(Saga):
    parts: Join = Join.of("charge")

    def has_ended(self) -> bool:
        return self.parts.has_ended

    @step()
    def placed(self, effects: Effects[ev.Expired], event: ev.Placed) -> None:
        effects.schedule(ev.Expired(id=event.id), timedelta(minutes=15))

    @step()
    def answered(
        self, effects: Effects[ev.Confirmed | ev.Cancelled | ev.ChargeUnneeded], event: ev.Expired | Charged
    ) -> None:
        decision = self.parts.done("charge") if isinstance(event, Charged) else self.parts.cancel()
        effects.publish_if(decision.completed, ev.Confirmed(id=event.id))
        effects.publish_if(decision.failed, ev.Cancelled(id=event.id))
        # The bug: `failed` is true only once, so a charge that arrives after the deadline is never refunded.
        effects.publish_if(decision.failed and "charge" in decision.undo, ev.ChargeUnneeded(id=event.id))


class Page(BaseModel):
    after: UUID | None = None


@service.operation("POST /listings")
def list_orders(tx: Tx[ev.PageListed | ev.Listed], body: Page) -> Page:
    page = ev.PageListed(id=tx.derive_id("page"))
    tx.continue_flow(page.id)
    tx.publish(page)
    query = "select id, euros from orders where id > %s order by id limit 100 for share"
    rows = tx.db.execute(query, [body.after or UUID(int=0)]).fetchall()
    for order_id, euros in rows:
        tx.publish(ev.Listed(id=order_id, euros=euros))
    return Page(after=rows[-1][0] if rows else None)


if __name__ == "__main__":
    service.main()
