"""The code of `events.md`, `changes.md`, `sagas.md` and `joins.md` in `docs/guides`."""

import asyncio
from typing import Annotated
from uuid import UUID

import psycopg
import pytest
from fastapi import Body, FastAPI, HTTPException
from pydantic import Field

from sagamesh import Effects, Event, Join, Model, Personal, Saga, Service, database_url, downcast, step, upcast
from sagamesh.psycopg import Psycopg
from sagamesh.testing import SagaTest, StartBed
from shop import send

service = Service("trips", Psycopg())
app = FastAPI()


class Money(Model):
    minor: int = Field(description="The amount in minor units.")
    currency: str = Field(pattern="^[A-Z]{3}$", description="The ISO 4217 code.")
    scale: int = Field(ge=0, le=9, description="The digits of the minor unit.")


class TripPaid(Event, service="payments", key="trip_id"):
    """A trip is paid."""

    trip_id: UUID = Field(description="The trip.")
    payer: Personal[str] = Field(max_length=200, description="The payer's name.")
    price: Money = Field(description="The amount paid.")


class TripEvent(Event, key="trip_id"):
    trip_id: UUID


class TripConfirmed(TripEvent, service="trips"): ...


class TripCancelled(TripEvent, service="trips"): ...


class TicketsIssued(TripEvent, service="trips"): ...


@service.saga
class Tickets(Saga):
    is_confirmed: bool = False
    is_paid: bool = False

    def has_ended(self) -> bool:
        return self.is_confirmed and self.is_paid

    @step()
    def confirmed(self, effects: Effects[TicketsIssued], event: TripConfirmed) -> None:
        self.is_confirmed = True
        effects.publish_if(self.is_paid, TicketsIssued(trip_id=event.trip_id))

    @step()
    def paid(self, effects: Effects[TicketsIssued], event: TripPaid) -> None:
        self.is_paid = True
        effects.publish_if(self.is_confirmed, TicketsIssued(trip_id=event.trip_id))


class TourRequested(TripEvent, service="trips"):
    leg_ids: list[UUID] = Field(min_length=1)


class LegEvent(Event, key="leg_id"):
    trip_id: UUID
    leg_id: UUID


class LegRequested(LegEvent, service="trips"): ...


class LegUnneeded(LegEvent, service="trips"): ...


class LegBooked(LegEvent, service="flights"): ...


class LegRefused(LegEvent, service="flights"): ...


@service.saga
class Tour(Saga, key="trip_id"):
    legs: Join[UUID] = Join()

    def has_ended(self) -> bool:
        return self.legs.has_ended

    @step()
    def requested(self, effects: Effects[LegRequested], event: TourRequested) -> None:
        for leg_id in self.legs.start(event.leg_ids).ask:
            effects.publish(LegRequested(trip_id=event.trip_id, leg_id=leg_id))

    @step()
    def answered(
        self, effects: Effects[TripConfirmed | TripCancelled | LegUnneeded], event: LegBooked | LegRefused
    ) -> None:
        decision = self.legs.done(event.leg_id) if isinstance(event, LegBooked) else self.legs.refused(event.leg_id)
        effects.publish_if(decision.completed, TripConfirmed(trip_id=event.trip_id))
        effects.publish_if(decision.failed, TripCancelled(trip_id=event.trip_id))
        for leg_id in decision.undo:
            effects.publish(LegUnneeded(trip_id=event.trip_id, leg_id=leg_id))


class BagWeighed(TripEvent, service="flights"):
    kilos: int


class BagWeighedV2(TripEvent, service="flights", major=2):
    """A traveller's bag is weighed."""

    grams: int = Field(description="The weight.")


@upcast
def in_grams(old: BagWeighed) -> BagWeighedV2:
    return BagWeighedV2(trip_id=old.trip_id, grams=old.kilos * 1000)


@downcast
def in_kilos(new: BagWeighedV2) -> BagWeighed:
    return BagWeighed(trip_id=new.trip_id, kilos=new.grams // 1000)


@app.put("/files/{file_id}", status_code=204)
def upload(file_id: UUID, content: Annotated[bytes, Body()]) -> None:
    if len(content) > 2_000_000:
        raise HTTPException(413)
    with psycopg.connect(database_url()) as db:
        db.execute("insert into file values (%s, %s) on conflict do nothing", [file_id, content])


TRIP, OUTBOUND, INBOUND = (UUID(int=number) for number in (1, 2, 3))


def test_tickets_are_issued_once_in_either_order() -> None:
    paid = TripPaid(trip_id=TRIP, payer="Ada", price=Money(minor=1999, currency="EUR", scale=2))
    for saga in SagaTest.every_order(Tickets, [TripConfirmed(trip_id=TRIP), paid]):
        assert saga.published == [TicketsIssued(trip_id=TRIP)]


def test_a_refused_leg_undoes_the_booked_one_in_either_order() -> None:
    requested = TourRequested(trip_id=TRIP, leg_ids=[OUTBOUND, INBOUND])
    answers = [LegBooked(trip_id=TRIP, leg_id=OUTBOUND), LegRefused(trip_id=TRIP, leg_id=INBOUND)]
    for saga in SagaTest.every_order(Tour, answers, after=[requested]):
        assert saga.published_names == ["leg_requested", "leg_requested", "trip_cancelled", "leg_unneeded"]
        assert saga.published_of(LegUnneeded) == [LegUnneeded(trip_id=TRIP, leg_id=OUTBOUND)]


def test_a_step_of_version_2_takes_version_1_and_the_reverse() -> None:
    class InGrams(Saga):
        grams: int = 0

        @step()
        def weighed(self, effects: Effects, event: BagWeighedV2) -> None:
            self.grams = event.grams

    class InKilos(Saga):
        kilos: int = 0

        @step()
        def weighed(self, effects: Effects, event: BagWeighed) -> None:
            self.kilos = event.kilos

    new, old = SagaTest(InGrams), SagaTest(InKilos)
    new.deliver(BagWeighed(trip_id=TRIP, kilos=23))
    assert new.state(TRIP) == InGrams(grams=23_000)
    old.deliver(BagWeighedV2(trip_id=TRIP, grams=23_400))
    assert old.state(TRIP) == InKilos(kilos=23)


def test_a_file_of_one_megabyte_is_stored_once_and_a_larger_one_is_refused(
    start_bed: StartBed, monkeypatch: pytest.MonkeyPatch
) -> None:
    bed = start_bed(Service("shop", Psycopg()))
    bed.sql("create table file (id uuid primary key, content bytea not null)")
    monkeypatch.setenv("MESH_DATABASE_URL", bed.url)
    for _ in range(2):
        request = send(app, f"PUT /files/{TRIP}", bytes(1_000_000), {"content-type": "application/pdf"})
        assert asyncio.run(request).status == 204
    too_large = send(app, f"PUT /files/{OUTBOUND}", b"\xff" * 2_000_001, {"content-type": "application/pdf"})
    assert asyncio.run(too_large).status == 413
    assert bed.sql("select length(content) from file") == [(1_000_000,)]
