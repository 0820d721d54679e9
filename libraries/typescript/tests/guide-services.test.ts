// The code of docs/guides/requests.md and docs/guides/calls-and-time.md: a service that takes a trip's payment.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import type { ClientBase } from "pg";
import { z } from "zod";

import { postgres } from "../src/adapters/pg.ts";
import * as sagamesh from "../src/index.ts";
import { event, Problem, Reply, type RequestHead } from "../src/index.ts";
import { TestBed } from "../src/testing/index.ts";

const TABLE =
  "create table payment (trip_id uuid primary key, tenant text, charge_id text, is_paid boolean default false)";

const trip = z.object({ trip_id: z.uuid() });
const PaymentRequested = event("payment_requested", trip.extend({ cents: z.int() }), { key: "trip_id" });
const CardDeclined = event("card_declined", trip, { key: "trip_id" });
const ChargeAbandoned = event("charge_abandoned", trip, { key: "trip_id" });
const VoidRequested = event("void_requested", trip.extend({ charge_key: z.string() }), { key: "trip_id" });
const PaymentReceived = event("payment_received", trip, { key: "trip_id" });
const PaymentDue = event("payment_due", trip, { key: "trip_id" });
const PaymentMissed = event("payment_missed", trip, { key: "trip_id" });
const DayClosed = event("day_closed", z.object({ at: z.string() }), { key: "at" });

const service = sagamesh.service("cashier", { db: postgres });

const NewPayment = PaymentRequested.schema;

async function outcome({ db }: { db: ClientBase }, trip_id: string) {
  const found = await db.query("select 1 from payment where trip_id = $1 and is_paid", [trip_id]);
  return found.rowCount ? Reply.ok("paid") : undefined;
}

const context = ({ headers }: RequestHead) => ({ tenant: headers["x-tenant"]?.toString() });

service.operation(
  "POST /payments",
  NewPayment,
  { publishes: [PaymentRequested], context, outcome },
  async (tx, body) => {
    await tx.db.query("insert into payment (trip_id, tenant) values ($1, $2)", [body.trip_id, tx.context.tenant]);
    tx.publish(PaymentRequested, body);
    return Reply.accepted("pending").awaiting(body.trip_id);
  },
);

const Notice = z.object({ trip_id: z.uuid() });

service.operation("POST /webhooks/paid", Notice, { publishes: [PaymentReceived] }, async (tx, { trip_id }) => {
  tx.continueFlow(trip_id);
  const known = await tx.db.query("select 1 from payment where trip_id = $1", [trip_id]);
  if (!known.rowCount) throw Problem.conflict("no such payment yet");
  const paid = await tx.db.query("update payment set is_paid = true where trip_id = $1 and not is_paid", [trip_id]);
  if (paid.rowCount) tx.publish(PaymentReceived, { trip_id });
});

/** Stands in for the client of a payment provider. */
const provider = {
  async charge(cents: number, idempotencyKey: string, { signal }: { signal: AbortSignal }) {
    signal.throwIfAborted();
    return { id: idempotencyKey, declined: cents > 100_000 };
  },
};

service.call(
  "charge-card",
  PaymentRequested,
  {
    publishes: [CardDeclined, ChargeAbandoned, VoidRequested],
    result: z.object({ id: z.string(), declined: z.boolean() }),
    attempts: 70,
    giveUp: (tx, { trip_id }, { idempotencyKey: charge_key }) => {
      tx.publish(ChargeAbandoned, { trip_id });
      tx.publish(VoidRequested, { trip_id, charge_key });
      tx.schedule(VoidRequested, { trip_id, charge_key }, "1h");
    },
    giveUpAfter: "10m",
  },
  (call, payment) => provider.charge(payment.cents, call.idempotencyKey, { signal: call.signal }),
  async (tx, { trip_id }, charge) => {
    await tx.db.query("update payment set charge_id = $1 where trip_id = $2", [charge.id, trip_id]);
    if (charge.declined) tx.publish(CardDeclined, { trip_id });
  },
);

service.subscriber("start-deadline", PaymentRequested, { publishes: [PaymentDue] }, (tx, { trip_id }) => {
  tx.schedule(PaymentDue, { trip_id }, "15m");
});

service.subscriber("check-deadline", PaymentDue, { publishes: [PaymentMissed] }, async (tx, { trip_id }) => {
  const unpaid = await tx.db.query("select 1 from payment where trip_id = $1 and not is_paid for update", [trip_id]);
  if (unpaid.rowCount) tx.publish(PaymentMissed, { trip_id });
});

service.subscriber("stop-deadline", PaymentReceived, {}, (tx, { trip_id }) => tx.cancelScheduled(PaymentDue, trip_id));

service.cron("close-day", "0 18 * * MON-FRI", { timeZone: "Europe/Berlin", publishes: [DayClosed] }, (effects, due) => {
  effects.publish(DayClosed, { at: due.toISOString() });
});

const project = mkdtempSync(join(tmpdir(), "guide-"));
writeFileSync(
  join(project, "mesh.toml"),
  '[project]\nname = "tests"\n\n[services.cashier]\ncommand = ["node"]\nrelay = true\n',
);
const bed = await TestBed.start(service, { project });
const rows = async (text: string, values: string[] = []) =>
  (await bed.transaction((db) => db.query(text, values))).rows;
await rows(TABLE);

async function openPayment(): Promise<string> {
  const trip_id = randomUUID();
  await rows("insert into payment (trip_id) values ($1)", [trip_id]);
  return trip_id;
}

await test("the guides' service", async (t) => {
  t.after(() => bed.stop().finally(() => rmSync(project, { recursive: true })));

  await t.test("refuses an early webhook, and counts a repeated one once", async () => {
    assert.equal((await bed.request("POST /webhooks/paid", { trip_id: randomUUID() })).status, 409);
    const trip_id = await openPayment();
    const first = await bed.request("POST /webhooks/paid", { trip_id });
    assert.deepEqual(first.published(PaymentReceived), [{ trip_id }]);
    assert.deepEqual((await bed.request("POST /webhooks/paid", { trip_id })).publishedNames, []);
  });

  await t.test("notices that an unpaid trip has missed its deadline", async () => {
    const trip_id = await openPayment();
    const requested = await bed.deliver(PaymentRequested, { trip_id, cents: 900 });
    assert.deepEqual(requested.scheduled(PaymentDue), [{ trip_id }]);
    assert.deepEqual((await bed.deliver(PaymentDue, { trip_id })).publishedNames, ["payment_missed"]);
  });

  await t.test("abandons a charge that keeps failing", async () => {
    const trip_id = await openPayment();
    const abandoned = await bed.giveUp(PaymentRequested, { trip_id, cents: 900 }, "down");
    assert.deepEqual(abandoned.publishedNames, ["charge_abandoned", "void_requested"]);
    assert.deepEqual(abandoned.scheduled(VoidRequested), abandoned.published(VoidRequested));
    await assert.rejects(bed.giveUp(PaymentDue, { trip_id }, "down"), /has no call that gives up/);
  });

  await t.test("records that a card over its limit is declined", async () => {
    const trip_id = await openPayment();
    const requested = await bed.deliver(PaymentRequested, { trip_id, cents: 100_001 });
    assert.deepEqual(requested.published(CardDeclined), [{ trip_id }]);
    assert.equal(
      (await rows("select 1 from payment where trip_id = $1 and charge_id is not null", [trip_id])).length,
      1,
    );
  });

  await t.test("lets a tenant wait for its payment, which ends the deadline", async () => {
    const trip_id = randomUUID();
    const body = { trip_id, cents: 900 };
    const headers = { "x-tenant": "acme", "idempotency-key": crypto.randomUUID() };
    assert.equal((await bed.request("POST /payments", body, headers)).body, "pending");
    assert.equal((await bed.request("POST /webhooks/paid", { trip_id })).continuedFlow, trip_id);
    assert.equal((await bed.request("POST /payments", body, { ...headers, prefer: "wait=60" })).body, "paid");
    assert.deepEqual(await rows("select tenant from payment where trip_id = $1", [trip_id]), [{ tenant: "acme" }]);
    assert.deepEqual((await bed.deliver(PaymentReceived, { trip_id })).cancelled(PaymentDue), [trip_id]);
    assert.deepEqual((await bed.deliver(PaymentDue, { trip_id })).publishedNames, []);
  });

  await t.test("closes the day", () => {
    const at = "2027-01-04T17:00:00.000Z";
    assert.deepEqual(bed.cron("close-day", new Date(at)).published(DayClosed), [{ at }]);
  });
});
