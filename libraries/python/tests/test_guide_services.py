"""The code of `docs/guides/requests.md` and `docs/guides/calls-and-time.md`: a service that takes a trip's payment."""

from datetime import datetime, timedelta
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field

from sagamesh import Call, Effects, Event, GaveUp, Problem, Reply, Request, Service
from sagamesh.psycopg import Psycopg, Tx
from sagamesh.testing import Bed, StartBed

TABLE = "create table payment (trip_id uuid primary key, tenant text, charge_id text, is_paid boolean default false)"


class TripEvent(Event, key="trip_id"):
    trip_id: UUID = Field(description="The trip.")


class PaymentRequested(TripEvent, service="shop"):
    """A traveller wants to pay for a trip."""

    cents: int = Field(description="The price.")


class CardDeclined(TripEvent, service="shop"):
    """The provider has refused the card."""


class ChargeAbandoned(TripEvent, service="shop"):
    """The provider has not answered, and may have charged the card."""


class VoidRequested(TripEvent, service="shop"):
    """A charge has to be voided, if the provider has it."""

    charge_key: str = Field(description="The idempotency key of the charge.")


class PaymentReceived(TripEvent, service="shop"):
    """The money has arrived."""


class PaymentDue(TripEvent, service="shop"):
    """The time for paying is over."""


class PaymentMissed(TripEvent, service="shop"):
    """The money has not arrived in time."""


class DayClosed(Event, service="shop", key="at"):
    """A business day has ended."""

    at: str = Field(description="When it ended.")


service = Service("shop", Psycopg())


class NewPayment(BaseModel):
    trip_id: UUID
    cents: int


def paid(tx: Tx, trip_id: str) -> Reply | None:
    found = tx.db.execute("select 1 from payment where trip_id = %s and is_paid", [trip_id])
    return Reply.ok("paid") if found.rowcount else None


def tenant(request: Request) -> dict[str, str]:
    return {"tenant": request.header("x-tenant")}


@service.operation("POST /payments", context=tenant, outcome=paid)
def request_payment(tx: Tx[PaymentRequested], body: NewPayment) -> Reply:
    tx.db.execute("insert into payment (trip_id, tenant) values (%s, %s)", [body.trip_id, tx.context["tenant"]])
    tx.publish(PaymentRequested(trip_id=body.trip_id, cents=body.cents))
    return Reply.accepted("pending").awaiting(body.trip_id)


class Notice(BaseModel):
    trip_id: UUID


@service.operation("POST /webhooks/paid")
def note_payment(tx: Tx[PaymentReceived], notice: Notice) -> None:
    tx.continue_flow(notice.trip_id)
    if not tx.db.execute("select 1 from payment where trip_id = %s", [notice.trip_id]).rowcount:
        raise Problem.conflict("no such payment yet")
    pay = "update payment set is_paid = true where trip_id = %s and not is_paid"
    if tx.db.execute(pay, [notice.trip_id]).rowcount:
        tx.publish(PaymentReceived(trip_id=notice.trip_id))


class Charge(BaseModel):
    id: str
    declined: bool


class FakeProvider:
    """Stands in for the client of a payment provider."""

    def __init__(self) -> None:
        self.charged: set[str] = set()
        self._seen: set[str] = set()

    def void(self, charge_key: str, idempotency_key: str) -> None:
        if idempotency_key not in self._seen:
            self._seen.add(idempotency_key)
            self.charged.discard(charge_key)

    def charge(self, cents: int, idempotency_key: str, timeout: float) -> Charge:
        self.charged.add(idempotency_key)
        return Charge(id=idempotency_key, declined=cents > 100_000)


provider = FakeProvider()


def abandon(tx: Tx[ChargeAbandoned | VoidRequested], payment: PaymentRequested, gave_up: GaveUp) -> None:
    tx.publish(ChargeAbandoned(trip_id=payment.trip_id))
    void = VoidRequested(trip_id=payment.trip_id, charge_key=gave_up.idempotency_key)
    tx.publish(void)
    tx.schedule(void, "1h")


@service.call(attempts=1000)
def void_charge(call: Call, void: VoidRequested) -> None:
    provider.void(void.charge_key, call.idempotency_key)


def record_charge(tx: Tx[CardDeclined], payment: PaymentRequested, charge: Charge) -> None:
    tx.db.execute("update payment set charge_id = %s where trip_id = %s", [charge.id, payment.trip_id])
    if charge.declined:
        tx.publish(CardDeclined(trip_id=payment.trip_id))


@service.call(record=record_charge, attempts=70, give_up=abandon, give_up_after="10m")
def charge_card(call: Call, payment: PaymentRequested) -> Charge:
    return provider.charge(payment.cents, call.idempotency_key, timeout=call.seconds_left())


@service.subscriber()
def start_deadline(tx: Tx[PaymentDue], payment: PaymentRequested) -> None:
    tx.schedule(PaymentDue(trip_id=payment.trip_id), timedelta(minutes=15))


@service.subscriber()
def check_deadline(tx: Tx[PaymentMissed], due: PaymentDue) -> None:
    if tx.db.execute("select 1 from payment where trip_id = %s and not is_paid for update", [due.trip_id]).rowcount:
        tx.publish(PaymentMissed(trip_id=due.trip_id))


@service.subscriber()
def stop_deadline(tx: Tx, payment: PaymentReceived) -> None:
    tx.cancel_scheduled(PaymentDue, payment.trip_id)


@service.cron("0 18 * * MON-FRI", time_zone="Europe/Berlin")
def close_day(effects: Effects[DayClosed], due: datetime) -> None:
    effects.publish(DayClosed(at=due.isoformat()))


TRIP = UUID(int=1)


@pytest.fixture
def bed(start_bed: StartBed) -> Bed:
    """A bed in which TRIP has an open payment."""
    bed = start_bed(service)
    bed.sql(TABLE)
    bed.sql("insert into payment (trip_id) values (%s)", [TRIP])
    return bed


def test_an_early_webhook_is_refused_and_a_repeated_one_counts_once(bed: Bed) -> None:
    assert bed.request("POST /webhooks/paid", {"trip_id": UUID(int=3)}).status == 409
    assert bed.request("POST /webhooks/paid", {"trip_id": TRIP}).published == [PaymentReceived(trip_id=TRIP)]
    assert bed.request("POST /webhooks/paid", {"trip_id": TRIP}).published == []


def test_an_unpaid_trip_misses_its_deadline(bed: Bed) -> None:
    [(due, _)] = bed.deliver(PaymentRequested(trip_id=TRIP, cents=900)).scheduled
    assert bed.deliver(due).published == [PaymentMissed(trip_id=TRIP)]


def test_an_abandoned_charge_is_voided_even_if_it_lands_after_the_first_void(bed: Bed) -> None:
    gave_up = bed.give_up(PaymentRequested(trip_id=TRIP, cents=900), "down")
    [abandoned], [void] = gave_up.published_of(ChargeAbandoned), gave_up.published_of(VoidRequested)
    [(again, delay)] = gave_up.scheduled
    bed.deliver(void)
    provider.charge(900, void.charge_key, timeout=30)
    bed.deliver(again)
    assert (void.charge_key in provider.charged, delay) == (False, timedelta(hours=1))
    with pytest.raises(ValueError, match="has no call that gives up"):
        bed.give_up(abandoned, "down")


def test_a_card_over_its_limit_is_declined(bed: Bed) -> None:
    assert bed.deliver(PaymentRequested(trip_id=TRIP, cents=100_001)).published == [CardDeclined(trip_id=TRIP)]
    assert bed.sql("select charge_id is not null from payment") == [(True,)]


def test_a_tenant_waits_for_its_payment_which_ends_the_deadline(bed: Bed) -> None:
    trip_id = UUID(int=2)
    body, headers = {"trip_id": trip_id, "cents": 900}, {"x-tenant": "acme", "idempotency-key": str(uuid4())}
    assert bed.request("POST /payments", body, headers=headers).body == "pending"
    assert bed.request("POST /webhooks/paid", {"trip_id": trip_id}).continued_flow == str(trip_id)
    assert bed.request("POST /payments", body, headers=headers | {"prefer": "wait=60"}).body == "paid"
    assert bed.sql("select tenant from payment where is_paid") == [("acme",)]
    assert bed.deliver(PaymentReceived(trip_id=trip_id)).cancelled == [("shop.payment_due", str(trip_id))]
    assert bed.deliver(PaymentDue(trip_id=trip_id)).published == []
