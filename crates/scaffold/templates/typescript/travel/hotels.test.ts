import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";
import { TestBed } from "sagamesh/testing";

import { HotelReleased, HotelUnneeded, TripRequested } from "./events.ts";
import { service } from "./hotels.ts";

await test("an unneeded room is released", async (t) => {
  const bed = await TestBed.start(service);
  t.after(() => bed.stop());
  const stays = async () => (await bed.transaction((db) => db.query("select trip_id from stay"))).rows;

  const trip_id = randomUUID();
  await bed.deliver(TripRequested, { trip_id, traveller: "Ada", flight: "XY100", seats: 2 });
  assert.deepEqual(await stays(), [{ trip_id }]);
  const released = await bed.deliver(HotelUnneeded, { trip_id });
  assert.deepEqual(released.published(HotelReleased), [{ trip_id }]);
  assert.deepEqual(await stays(), []);
});
