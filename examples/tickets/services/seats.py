"""Holds and sells the seats of each concert, and voids them all if it is cancelled."""

from sagamesh import Service
from sagamesh.psycopg import Psycopg, Tx

import events as ev

service = Service("seats", Psycopg(), events=ev, schema="services/seats.sql")


@service.subscriber()
def hold_seats(tx: Tx[ev.SeatsHeld | ev.SoldOut], order: ev.OrderPlaced) -> None:
    wish = order.wish
    take = "update concert set free = free - %s where name = %s and free >= %s and not is_cancelled"
    if not tx.db.execute(take, [wish.seats, wish.concert, wish.seats]).rowcount:
        return tx.publish(ev.SoldOut(order_id=order.order_id, wish=wish))
    hold = "insert into hold (order_id, concert, seats) values (%s, %s, %s)"
    tx.db.execute(hold, [order.order_id, wish.concert, wish.seats])
    tx.publish(ev.SeatsHeld(order_id=order.order_id, seats=wish.seats))


@service.subscriber()
def release_seats(tx: Tx[ev.SeatsReleased], order: ev.OrderCancelled) -> None:
    """An order that found the concert sold out has no seats to release."""
    release = """
        with released as (delete from hold where order_id = %s returning concert, seats)
        update concert set free = free + seats from released where name = released.concert returning name, free"""
    for concert, free in tx.db.execute(release, [order.order_id]):
        tx.publish(ev.SeatsReleased(order_id=order.order_id, concert=concert, free=free))


@service.subscriber()
def sell_seats(tx: Tx[ev.TicketsVoided], order: ev.OrderConfirmed) -> None:
    """Locks the concert, so that its cancellation either finds this sale or is seen by it."""
    sell = """
        update hold set is_sold = true where order_id = %s
        returning (select is_cancelled from concert where name = hold.concert for share)"""
    for (is_cancelled,) in tx.db.execute(sell, [order.order_id]):
        tx.publish_if(is_cancelled, ev.TicketsVoided(order_id=order.order_id))


@service.operation("POST /concerts/{concert}/cancel", only_publishes=True)
def cancel_concert(tx: Tx[ev.ConcertCancelled], concert: ev.Concert) -> None:
    tx.publish(ev.ConcertCancelled(concert=concert))


@service.subscriber()
def void_tickets(tx: Tx[ev.TicketsVoided], event: ev.ConcertCancelled) -> None:
    """Each event has the key of its order, so a refund that fails holds back no other."""
    cancel = "update concert set is_cancelled = true where name = %s and not is_cancelled"
    if tx.db.execute(cancel, [event.concert]).rowcount:
        sold = "select order_id from hold where concert = %s and is_sold order by order_id"
        for (order_id,) in tx.db.execute(sold, [event.concert]):
            tx.publish(ev.TicketsVoided(order_id=order_id))


if __name__ == "__main__":
    service.main()
