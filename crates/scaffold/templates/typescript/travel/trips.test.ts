import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { SagaTest, TestBed } from "sagamesh/testing";

import { FlightBooked, FlightRefused, HotelBooked, TripRequested } from "./events.ts";
import { service, trip } from "./trips.ts";

const id = { trip_id: randomUUID() };
const wish = { traveller: "Ada", flight: "XY100", seats: 2 };

await test("a refused flight undoes the hotel in every order", () => {
  const events = [TripRequested.with({ ...id, ...wish }), FlightRefused.with(id), HotelBooked.with(id)];
  SagaTest.everyOrder(trip, events, (saga) => {
    assert.deepEqual(saga.publishedNames, ["trip_cancelled", "hotel_unneeded"]);
  });
});

await test("a flight that is booked after the deadline is undone", () => {
  const saga = new SagaTest(trip);
  saga.deliver(TripRequested, { ...id, ...wish });
  saga.advance("15m");
  saga.deliver(FlightBooked, id);
  assert.deepEqual(saga.publishedNames, ["trip_expired", "trip_cancelled", "flight_unneeded"]);
});

await test("a request that is repeated with its key begins no second trip", async (t) => {
  const bed = await TestBed.start(service);
  t.after(() => bed.stop());
  const headers = { "Idempotency-Key": randomUUID() };
  const first = await bed.request("POST /trips", wish, headers);
  const second = await bed.request("POST /trips", wish, headers);
  assert.deepEqual(first.published(TripRequested), [first.body]);
  assert.deepEqual([second.body, second.publishedNames], [first.body, []]);
});
