import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { TestBed } from "sagamesh/testing";

import { FlightUnneeded, TripRequested } from "./events.ts";
import { service } from "./flights.ts";

await test("a flight of 180 seats is not overbooked, and released seats can be booked again", async (t) => {
  const bed = await TestBed.start(service);
  t.after(() => bed.stop());
  const book = async (seats: number, trip_id = randomUUID()) =>
    (await bed.deliver(TripRequested, { trip_id, traveller: "Ada", flight: "XY100", seats })).publishedNames;

  const trip_id = randomUUID();
  assert.deepEqual(await book(179, trip_id), ["flight_booked"]);
  assert.deepEqual(await book(2), ["flight_refused"]);
  await bed.deliver(FlightUnneeded, { trip_id });
  assert.deepEqual(await book(180), ["flight_booked"]);
});
