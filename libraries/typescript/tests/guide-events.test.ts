// The code of `events.md`, `changes.md`, `sagas.md` and `joins.md` in `docs/guides`.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join as joinPath } from "node:path";
import { test } from "node:test";
import express from "express";
import pg from "pg";
import { z } from "zod";

import { poolOptions } from "../src/adapters/pg.ts";
import * as sagamesh from "../src/index.ts";
import { event, join, personal } from "../src/index.ts";
import { SagaTest } from "../src/testing/index.ts";
import { startDatabase } from "../src/testing/meshctl.ts";

const service = sagamesh.service("trips");

const Money = z.object({
  minor: z.int().describe("The amount in minor units."),
  currency: z.string().regex(/^[A-Z]{3}$/).describe("The ISO 4217 code."),
  scale: z.int().min(0).max(9).describe("The digits of the minor unit."),
});

const TripPaid = event(
  "payments.trip_paid",
  z.object({
    trip_id: z.uuid().describe("The trip."),
    payer: personal(z.string().max(200)).describe("The payer's name."),
    price: Money.describe("The amount paid."),
  }),
  { key: "trip_id", description: "A trip is paid." },
);

const trip = z.object({ trip_id: z.uuid() });
const TripConfirmed = event("trips.trip_confirmed", trip, { key: "trip_id" });
const TripCancelled = event("trips.trip_cancelled", trip, { key: "trip_id" });
const TicketsIssued = event("trips.tickets_issued", trip, { key: "trip_id" });

const Tickets = z.object({ isConfirmed: z.boolean().default(false), isPaid: z.boolean().default(false) });

const tickets = service
  .saga("tickets", Tickets, { endsWhen: (state) => state.isConfirmed && state.isPaid })
  .on(TripConfirmed, { publishes: [TicketsIssued] }, (state, effects, { trip_id }) => {
    state.isConfirmed = true;
    if (state.isPaid) effects.publish(TicketsIssued, { trip_id });
  })
  .on(TripPaid, { publishes: [TicketsIssued] }, (state, effects, { trip_id }) => {
    state.isPaid = true;
    if (state.isConfirmed) effects.publish(TicketsIssued, { trip_id });
  });

const legs = trip.extend({ leg_ids: z.array(z.uuid()).min(1) });
const leg = trip.extend({ leg_id: z.uuid() });
const TourRequested = event("trips.tour_requested", legs, { key: "trip_id" });
const LegRequested = event("trips.leg_requested", leg, { key: "leg_id" });
const LegUnneeded = event("trips.leg_unneeded", leg, { key: "leg_id" });
const LegBooked = event("flights.leg_booked", leg, { key: "leg_id" });
const LegRefused = event("flights.leg_refused", leg, { key: "leg_id" });

const tour = service
  .saga("tour", z.object({ legs: join(z.uuid()) }), { key: "trip_id", endsWhen: ({ legs }) => legs.hasEnded })
  .on(TourRequested, { publishes: [LegRequested] }, ({ legs }, effects, { trip_id, leg_ids }) => {
    for (const leg_id of legs.start(leg_ids).ask) effects.publish(LegRequested, { trip_id, leg_id });
  })
  .on(LegBooked, { publishes: [TripConfirmed, LegUnneeded] }, ({ legs }, effects, { trip_id, leg_id }) => {
    const { completed, undo } = legs.done(leg_id);
    if (completed) effects.publish(TripConfirmed, { trip_id });
    for (const leg_id of undo) effects.publish(LegUnneeded, { trip_id, leg_id });
  })
  .on(LegRefused, { publishes: [TripCancelled, LegUnneeded] }, ({ legs }, effects, { trip_id, leg_id }) => {
    const { failed, undo } = legs.refused(leg_id);
    if (failed) effects.publish(TripCancelled, { trip_id });
    for (const leg_id of undo) effects.publish(LegUnneeded, { trip_id, leg_id });
  });

const BagWeighed = event("flights.bag_weighed", trip.extend({ kilos: z.int() }), { key: "trip_id" });

const inGrams = trip.extend({ grams: z.int().describe("The weight.") }).describe("A traveller's bag is weighed.");

const BagWeighedV2 = event("flights.bag_weighed", inGrams, { key: "trip_id", major: 2 }).from(BagWeighed, {
  upcast: ({ trip_id, kilos }) => ({ trip_id, grams: kilos * 1000 }),
  downcast: ({ trip_id, grams }) => ({ trip_id, kilos: Math.floor(grams / 1000) }),
});

function serveFiles(app: express.Express, pool: pg.Pool): void {
  app.put("/files/:id", express.raw({ type: "*/*", limit: "2mb" }), async ({ params, body }, response) => {
    await pool.query("insert into file values ($1, $2) on conflict do nothing", [params.id, body]);
    response.sendStatus(204);
  });
}

const trip_id = randomUUID();

await test("tickets are issued once in either order", () => {
  const paid = TripPaid.with({ trip_id, payer: "Ada", price: { minor: 1999, currency: "EUR", scale: 2 } });
  SagaTest.everyOrder(tickets, [TripConfirmed.with({ trip_id }), paid], (saga) => {
    assert.deepEqual(saga.published(TicketsIssued), [{ trip_id }]);
  });
});

await test("a refused leg undoes the booked one in either order", () => {
  const outbound = { trip_id, leg_id: randomUUID() };
  const inbound = { trip_id, leg_id: randomUUID() };
  const first = [TourRequested.with({ trip_id, leg_ids: [outbound.leg_id, inbound.leg_id] })];
  SagaTest.everyOrder(
    tour,
    [LegBooked.with(outbound), LegRefused.with(inbound)],
    (saga) => {
      assert.deepEqual(saga.publishedNames, ["leg_requested", "leg_requested", "trip_cancelled", "leg_unneeded"]);
      assert.deepEqual(saga.published(LegUnneeded), [outbound]);
    },
    { first },
  );
});

await test("a step of version 2 takes version 1, and the reverse", () => {
  const Scales = z.object({ weight: z.int().default(0) });
  const newer = service.saga("in-grams", Scales).on(BagWeighedV2, {}, (state, _, bag) => void (state.weight = bag.grams));
  const older = service.saga("in-kilos", Scales).on(BagWeighed, {}, (state, _, bag) => void (state.weight = bag.kilos));
  assert.equal(new SagaTest(newer).deliver(BagWeighed, { trip_id, kilos: 23 }).state(trip_id)?.weight, 23_000);
  assert.equal(new SagaTest(older).deliver(BagWeighedV2, { trip_id, grams: 23_400 }).state(trip_id)?.weight, 23);
});

await test("a file of one megabyte is stored once", async (t) => {
  const project = mkdtempSync(joinPath(tmpdir(), "files-"));
  const manifest = '[project]\nname = "tests"\n\n[services.trips]\ncommand = ["node"]\nrelay = true\n';
  writeFileSync(joinPath(project, "mesh.toml"), manifest);
  const database = await startDatabase("trips", project);
  const pool = new pg.Pool(poolOptions(database.url));
  const app = express();
  serveFiles(app, pool);
  const server = app.listen(0, "127.0.0.1");
  t.after(async () => {
    server.close();
    await pool.end();
    await database.stop();
    rmSync(project, { recursive: true });
  });
  await once(server, "listening");
  await pool.query("create table file (id uuid primary key, content bytea not null)");

  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/files/${randomUUID()}`;
  const request = { method: "PUT", headers: { "content-type": "application/pdf" }, body: new Uint8Array(1_000_000) };
  assert.equal((await fetch(url, request)).status, 204);
  assert.equal((await fetch(url, request)).status, 204);
  assert.deepEqual((await pool.query("select length(content) from file")).rows, [{ length: 1_000_000 }]);
});
