"""Every transaction locks what it reads. With BUGS, two flows are wrong together, and the garage is never cleared."""

import os
from datetime import date

from sagamesh import Call, Service
from sagamesh.psycopg import Psycopg, Tx

import events as ev

service = Service("desk", Psycopg(), events=ev, schema="desk.sql")
HAS_BUGS = os.environ.get("BUGS") == "all"
LEFT = {
    "mug": b"select stock from mug for update",
    "pen": b"select stock from pen for update",
    "cap": b"select stock from cap for update",
    "seat": b"select 3 - count(*) from seat",
    "ticket": b"select size - (select count(*) from ticket) from hall",
}
TAKE = {
    "mug": b"update mug set stock = stock - 1",
    "pen": b"update pen set stock = greatest(0, stock - 1)",
    "cap": b"update cap set stock = %(seen)s - 1",
    "seat": b"insert into seat (owner) values (%(order)s)",
    "ticket": b"insert into ticket values (%(order)s)",
}


@service.operation("POST /orders/{order}/{item}", only_publishes=True)
def place(tx: Tx[ev.Placed], order: str, item: str) -> None:
    tx.publish(ev.Placed(order=order, item=item))


@service.subscriber()
def check(tx: Tx[ev.Checked | ev.Refused], event: ev.Placed) -> None:
    [(seen,)] = tx.db.execute(LEFT[event.item])
    tx.publish(ev.Checked(order=event.order, item=event.item, seen=seen) if seen > 0 else ev.Refused(order=event.order))


@service.subscriber()
def take(tx: Tx[ev.Sold | ev.Refused], event: ev.Checked) -> None:
    seen = event.seen
    if event.item in ("seat", "ticket"):
        tx.db.execute("lock table seat, ticket in exclusive mode")
    if not HAS_BUGS:
        [(seen,)] = tx.db.execute(LEFT[event.item])
    if seen <= 0:
        return tx.publish(ev.Refused(order=event.order))
    tx.db.execute(TAKE[event.item], {"seen": seen, "order": event.order})
    tx.publish(ev.Sold(order=event.order))


@service.operation("POST /bookings/{order}", only_publishes=True)
def request(tx: Tx[ev.Requested], order: str) -> None:
    tx.publish(ev.Requested(order=order, until=date(2001, 2, 3)))


@service.subscriber()
def hold(tx: Tx[ev.Held | ev.Refused], event: ev.Requested) -> None:
    [(free, cars)] = tx.db.execute("select free, version from hotel, garage for update")
    if free == 0 or cars >= 5:
        return tx.publish(ev.Refused(order=event.order))
    tx.db.execute("update hotel set free = free - 1, changes = changes + 1")
    tx.db.execute("insert into hold values (%s, %s)", [event.order, free])
    if HAS_BUGS:
        tx.db.execute("update garage set version = version + 1")
        tx.db.execute("update diary set updated_at = %s", [event.until])
    tx.db.execute("update garage set used = used + 1")
    tx.publish(ev.Held(order=event.order))


def note_payment(tx: Tx[ev.Sold | ev.Declined], event: ev.Held, is_paid: bool) -> None:
    if not is_paid:
        return tx.publish(ev.Declined(order=event.order))
    tx.db.execute("update front set last_guest = %s", [event.order])
    tx.publish(ev.Sold(order=event.order))


@service.call(record=note_payment)
def charge(call: Call, event: ev.Held) -> bool:
    return True


@service.subscriber()
def release(tx: Tx[ev.Released], event: ev.Declined) -> None:
    [(free,)] = tx.db.execute("select free from hotel for update")
    [(before,)] = tx.db.execute("delete from hold where owner = %s returning free_before", [event.order])
    tx.db.execute("update hotel set free = %s, changes = changes + 1", [before if HAS_BUGS else free + 1])
    tx.publish(ev.Released(order=event.order))


if __name__ == "__main__":
    service.main()
