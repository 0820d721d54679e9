// The test kit: the end of a saga in memory, and the bed on a real PostgreSQL.

import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import type { ClientBase } from "pg";
import { z } from "zod";

import { postgres } from "../src/adapters/pg.ts";
import * as sagamesh from "../src/index.ts";
import { event, Reject, type Tx } from "../src/index.ts";
import { explore, SagaTest, TestBed } from "../src/testing/index.ts";

const named = <Name extends string>(name: Name) => event(name, z.object({ id: z.string() }), { key: "id" });
const [Ordered, Paid, Expired, Asked] = [named("ordered"), named("paid"), named("expired"), named("asked")];
const [Scored, Undone, Signed, Noted] = [named("scored"), named("undone"), named("signed"), named("noted")];
const order = z.object({ count: z.int().default(0), is_paid: z.boolean().default(false) });

const service = sagamesh.service("shop", { db: postgres });

const pure = service
  .saga("pure", order, { endsWhen: (state) => state.is_paid })
  .on(Ordered, { publishes: [Expired] }, (state, effects, ordered) => {
    state.count += 1;
    effects.schedule(Expired, ordered, "1h");
  })
  .on(Paid, {}, (state) => void (state.is_paid = true));

const withSql = service
  .saga("with-sql", order, { endsWhen: (state) => state.is_paid })
  .on(Ordered, { publishes: [Expired] }, (state, effects, ordered) => {
    state.count += 1;
    effects.schedule(Expired, ordered, "2h");
    effects.compensates("nothing");
  })
  .onWithTx(Paid, {}, async (state, tx, { id }) => {
    state.is_paid = true;
    await tx.db.query("insert into item values ($1, $2)", [id, state.count]);
  });

service.call(
  "score",
  Asked,
  { publishes: [Scored], result: z.int() },
  async () => 7,
  async (tx, { id }, score) => {
    await tx.db.query("insert into item values ($1, $2)", [id, score]);
    tx.publish(Scored, { id });
    if (id === "refused") throw new Reject("no score");
  },
);

async function note(tx: Tx<ClientBase, typeof Undone | typeof Noted>): Promise<void> {
  await tx.db.query("savepoint attempt");
  tx.publish(Undone, { id: "undone" });
  await tx.db.query("rollback to savepoint attempt");
  tx.publish(Noted, { id: tx.context.tenant ?? "" });
}

const ofUser = ({ raw }: { raw: unknown }) => (raw as { user: { context: { tenant: string } } }).user.context;
service.operation("POST /notes", z.undefined(), { publishes: [Undone, Noted], context: ofUser, batch: 8 }, (tx) => {
  tx.continueFlow("loan");
  return note(tx);
});
service.subscriber("note", Signed, { publishes: [Undone, Noted] }, note);

const [Freed, Held] = [named("freed"), named("held")];
const waitlist = service.saga("waitlist", order).on(Freed, { publishes: [Held] }, (_, effects, freed) => {
  effects.publish(Held, freed);
  effects.startFlow(Held, { id: "next" });
});
service.subscriber("pass-on", Freed, { publishes: [Held] }, (tx) => tx.startFlow(Held, { id: "next" }));

const Registered = event("registered", z.object({ id: z.int() }), { key: "id", entry: true });
const Bought = event("bought", z.object({ user_id: z.int(), order_id: z.int() }), { key: "order_id" });
const Returned = event("returned", z.object({ order_id: z.int() }), { key: "order_id" });
service.operation("POST /users", z.undefined(), { publishes: [Registered] }, (tx) => tx.publish(Registered, { id: 1 }));
service.operation(
  "POST /purchases",
  z.undefined(),
  { publishes: [Bought], context: () => ({ tenant: "acme" }) },
  (tx) => tx.publish(Bought, { user_id: 1, order_id: 1 }),
);
service.operation("POST /returns", z.undefined(), { publishes: [Returned] }, (tx) =>
  tx.publish(Returned, { order_id: 1 }),
);

const Stalled = named("stalled");
service.call("stall", Stalled, { timeout: "10ms" }, async ({ signal }) => {
  await once(signal, "abort");
  signal.throwIfAborted();
});

const project = mkdtempSync(join(tmpdir(), "bed-"));
writeFileSync(
  join(project, "mesh.toml"),
  '[project]\nname = "tests"\n\n[services.shop]\ncommand = ["node"]\nrelay = true\n',
);
const bed = await TestBed.start(service, { project });
const rows = async (text: string) => (await bed.transaction((db) => db.query({ text, rowMode: "array" }))).rows;
await rows("create table item (id text primary key, count integer)");

await test("the test kit", async (t) => {
  t.after(() => bed.stop().finally(() => rmSync(project, { recursive: true })));

  await t.test("never forgets an ended state", () => {
    const saga = new SagaTest(pure).deliver(Paid, { id: "ended" });
    assert.notEqual(saga.advance("1000d").state("ended"), undefined);
  });

  await t.test("takes only a UUID for one key in either case", () => {
    const [saga, uuid] = [new SagaTest(pure), "0a1b2c3d-0000-4000-8000-00000000abcd"];
    for (const id of [uuid, "first"]) saga.deliver(Ordered, { id }).deliver(Paid, { id: id.toUpperCase() });
    assert.deepEqual([saga.state(uuid), saga.state(uuid.toUpperCase())], Array(2).fill({ count: 1, is_paid: true }));
    assert.deepEqual([saga.state("first")?.is_paid, saga.scheduled(Expired)], [false, [{ id: "first" }]]);
  });

  await t.test("runs every saga in the bed, and none with SQL in memory", async () => {
    const pen = { id: "pen" };
    await bed.deliver(Ordered, pen);
    assert.deepEqual((await bed.deliver(Ordered, pen)).scheduled(Expired), [pen, pen]);
    await bed.deliver(Paid, pen);
    assert.deepEqual(await rows("select count from item where id = 'pen'"), [[2]]);
    assert.deepEqual(await bed.state(withSql, "pen"), { count: 2, is_paid: true });
    assert.deepEqual(await bed.state(pure, "pen"), { count: 2, is_paid: true });
    assert.deepEqual(await rows("select from mesh.scheduled"), []);
    assert.throws(() => new SagaTest(withSql).deliver(Paid, pen), /with-sql-on-paid runs SQL.*TestBed/);
  });

  await t.test("records the result of a call in a transaction", async () => {
    assert.deepEqual((await bed.deliver(Asked, { id: "granted" })).published(Scored), [{ id: "granted" }]);
    await assert.rejects(bed.deliver(Asked, { id: "refused" }), /no score/);
    assert.deepEqual(await rows("select id from item where count = 7"), [["granted"]]);
  });

  await t.test("aborts a call's signal at its timeout", async () => {
    await assert.rejects(bed.deliver(Stalled, { id: "k" }), { name: "TimeoutError" });
  });

  await t.test("gives a request its context, and shows only the events that were committed", async () => {
    const response = await bed.request("POST /notes", undefined, {}, { tenant: "acme" });
    const delivered = await bed.deliver(Signed, { id: "loan" }, { tenant: "acme" });
    for (const result of [response, delivered]) {
      assert.deepEqual([result.publishedNames, result.published(Noted)], [["noted"], [{ id: "acme" }]]);
    }
    assert.equal(response.continuedFlow, "loan");
    const headers = "headers like '%ce-ctxtenant%acme%', strpos(headers, mesh.flow_id('loan')::text) > 0";
    assert.deepEqual(await rows(`select ${headers} from mesh.outbox where partition_key = 'acme' order by seq`), [
      [true, true],
      [true, false],
    ]);
  });

  await t.test("gives things with equal keys their own flows and contexts", async () => {
    for (const route of ["POST /users", "POST /purchases", "POST /returns"]) await bed.request(route);
    const flows = "select mesh.header_flow(headers), headers ~ 'acme' from mesh.outbox where partition_key = '1'";
    const [user, purchase, later] = await rows(`${flows} order by seq`);
    assert.deepEqual(later, [purchase?.[0], true]);
    assert.notEqual(user?.[0], purchase?.[0]);
    assert.deepEqual(await rows("select count(*)::int from mesh.entry_kind"), [[1]]);
  });

  await t.test("shows the events that start a flow", async () => {
    const saga = new SagaTest(waitlist).deliver(Freed, { id: "seat" });
    assert.deepEqual(saga.publishedNames, ["held", "held"]);
    assert.deepEqual(saga.started(Held), [{ id: "next" }]);
    assert.deepEqual((await bed.deliver(Freed, { id: "seat" })).started(Held), [{ id: "next" }, { id: "next" }]);
    const headers = "headers like '%ce-startedby%', strpos(headers, left(mesh.flow_id('next')::text, 23)) > 0";
    const started = await rows(`select distinct ${headers} from mesh.outbox where partition_key = 'next'`);
    assert.deepEqual(started, [[true, true]]);
  });

  await t.test("explores no other project than the test's", async () => {
    await assert.rejects(explore(["missing.jsonl"], { project }), /`meshctl explore` failed:.*missing\.jsonl/s);
    await assert.rejects(explore([], { project: tmpdir() }), /cannot read .*mesh\.toml/);
  });
});
