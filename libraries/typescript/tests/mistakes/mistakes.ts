// Code that must not compile. types.test.ts expects an error on each marked line, with that text in it.

import { z } from "zod";

import { postgres } from "../../src/adapters/pg.ts";
import * as sagamesh from "../../src/index.ts";
import { event, join, type Effects } from "../../src/index.ts";

const id = z.object({ id: z.string() });
const Booked = event("shop.booked", id, { key: "id" });
const Refused = event("shop.refused", id, { key: "id" });
const Sized = event("shop.sized", id.extend({ size: z.int(), note: z.string().optional() }), { key: "id" });
const service = sagamesh.service("shop", { db: postgres });

event("shop.a", Sized.schema, { key: "note" }); // error: '"note"' is not assignable
event("shop.booked", Sized.schema, { key: "id", major: 2 }).from(Booked, { upcast: (old) => old }); // error: 'size' is missing

function decide(effects: Effects<typeof Booked | typeof Refused>, isFree: boolean) {
  effects.publish(isFree ? Booked : Refused, { id: "k" });
}

service.subscriber("a", Booked, { publishes: [Booked, Sized] }, async (tx, booked) => {
  await tx.db.query("select 1");
  tx.publish(Refused, booked); // error: add shop.refused to the option publishes
  tx.publish(booked.id ? Booked : Refused, booked); // error: '"add shop.refused to the option publishes"'
  tx.publish(Sized, booked); // error: 'size' is missing
  tx.schedule(Booked, booked, "15 minutes"); // error: 'Date | Duration'
  decide(tx, true); // error: is not assignable
  return booked.size; // error: 'size' does not exist
});
service.subscriber("b", Booked, { publishes: [Booked, Refused, Sized] }, (tx) => decide(tx, true));
service.subscriber("c", Booked, {}, (tx, booked) => tx.publish(Booked, booked)); // error: add shop.booked to the option publishes
service.operation("POST /a/{id}", id, {}, (_tx, _body, path) => path.id + path.other); // error: 'other' does not exist
service.operation("POST /b/{n}", id, { path: z.object({ n: z.coerce.number() }) }, (_tx, _body, { n }) => n.toFixed());

const saga = service.saga("trip", z.object({ parts: join(["flight", "hotel"]) }));
saga.on(Booked, {}, ({ parts }) => void parts.done("car")); // error: '"flight" | "hotel"'
saga.on(Refused, {}, async () => undefined); // error: Promise
saga.on([Booked, Sized], {}, (_state, _effects, either) => void either.size); // error: 'size' does not exist
saga.on(Sized, {}, (_state, effects) => void effects.db); // error: 'db' does not exist
saga.onWithTx(Sized, { publishes: [Booked] }, async (state, tx, sized) => {
  await tx.db.query("select $1", [state.parts.hasEnded]);
  tx.publish(Refused, sized); // error: add shop.refused to the option publishes
  tx.continueFlow("k"); // error: 'continueFlow' does not exist
});

const result = z.object({ score: z.int() });
service.call("d", Booked, { result }, () => ({ score: "7" }), Boolean); // error: 'string' is not assignable
service.call(
  "e",
  Booked,
  { result, publishes: [Booked], rateLimit: 50 }, // error: 'number' is not assignable
  async () => ({ score: 7 }),
  (tx, booked, scored) => {
    tx.publish(Refused, booked); // error: add shop.refused to the option publishes
    return scored.grade; // error: 'grade' does not exist
  },
);

const booking = service.operation("POST /c", id, { publishes: [Booked] }, (tx, body) => tx.continueFlow(body.id));
booking.redo(Refused, Boolean); // error: '"shop.refused"' is not assignable
booking.redo(Booked, (tx, booked) => tx.publish(Booked, { id: booked.size })); // error: 'size' does not exist
