// Batches of requests, deliveries and steps, on a real PostgreSQL.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { test } from "node:test";

import pg from "pg";
import { z } from "zod";

import { Batcher } from "../src/batch/batcher.ts";
import { hookFinders } from "../src/connection/hooks.ts";
import { describe } from "../src/describe.ts";
import type { Emitter } from "../src/effects.ts";
import { Outage } from "../src/failure.ts";
import * as sagamesh from "../src/index.ts";
import { event, Problem, Reject, type Database, type RequestTx, type Tx } from "../src/index.ts";
import { RequestQueue, type Waiter } from "../src/queue.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send, stopClock } from "./harness.ts";
import { ALL_ORMS, ORMS, type Orm } from "./orms.ts";
import { startServer } from "./server.ts";

const id = z.object({ id: z.string() });
const [Asked, Done] = [event("desk.asked", id, { key: "id" }), event("done", id, { key: "id" })];
type Handler = (tx: Tx<unknown, typeof Done>, id: string) => unknown;

// The clock stands still unless a test moves it, so that the machine's speed does not decide what shares a batch.
let now = 0;
stopClock(() => now);

const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query("create table note (id text)");
const connecting = Object.entries(ALL_ORMS).map(async ([name, open]) => [
  name,
  await open({ connectionString: server.url }),
]);
const orms = Object.fromEntries(await Promise.all(connecting)) as Record<keyof typeof ALL_ORMS, Orm<unknown>>;

const user = new AsyncLocalStorage<string>();
const ids = (count: number) => Array.from({ length: count }, () => randomUUID());
const column = async (text: string, ...values: unknown[]) =>
  (await direct.query({ text, values, rowMode: "array" })).rows.map(([value]) => value);
/** For each id, the first of the ids whose row the same transaction has written. An id has as many entries as rows. */
async function transactions(ids: string[]) {
  const xids = await column("select xmin::text from note where id = any ($1) order by array_position($1, id)", ids);
  return xids.map((xid) => xids.indexOf(xid));
}

/**
 * A service whose parts publish and write a row, and then run the handler that `special` has for the id. They throw an
 * error of `refusals` before the row.
 */
function bench({ database, statement }: Orm<unknown>, changes: Partial<Database<unknown>> = {}) {
  const [calls, logged, special] = [[] as string[], [] as string[], new Map<string, Handler>()];
  const [runs, refusals] = [[] as string[], new Map<string, Error>()];
  const query: Database<unknown>["query"] = (db, text, values) => {
    calls.push(String(/mesh\.(\w+)/.exec(text)?.[1]));
    return database.query(db, text, values);
  };
  const log = (message: string, error: unknown) => logged.push(`${message} ${error}`);
  const service = sagamesh.service("shop", { db: { ...database, query, ...changes }, log });
  const handle = async (tx: Tx<unknown, typeof Done>, { id }: { id: string }) => {
    runs.push(id);
    tx.publish(Done, { id });
    if (refusals.has(id)) throw refusals.get(id);
    await statement(tx.db, `insert into note values ('${id}')`);
    await special.get(id)?.(tx, id);
    return { id, user: user.getStore(), tenant: tx.context.tenant };
  };
  const options = { publishes: [Done], context: () => ({ tenant: user.getStore() }) };
  service.operation("POST /shared", id, { ...options, batch: 256 }, handle);
  service.operation("POST /alone", id, options, handle);
  service.subscriber("work", Asked, { publishes: [Done] }, handle);
  const saga = service.saga("count", z.object({ runs: z.int().default(0) }));
  saga.onWithTx(Asked, { name: "step", publishes: [Done] }, (state, tx, body) => (state.runs++, handle(tx, body)));
  const post = (id: string, key?: string, path = "shared") =>
    user.run(id, () => send(service, `POST /${path}`, { id }, key ? { "idempotency-key": key } : {}));
  const deliver = (name: string, ids: string[], batch?: number) => {
    const part = (service.registry.subscribers.get(name) ?? service.registry.steps.get(name)) as Emitter;
    const events = ids.map((id) => {
      const event = withTicket(part, posted("desk.asked.v1", { id }, { id, subject: id, correlationid: id }) as never);
      return { ...event, delivery: JSON.stringify({ ...JSON.parse(event.delivery ?? ""), batch }) };
    });
    return send(service, `POST /mesh/subscribers/${name}`, events);
  };
  /** Starts the requests while another one runs, once the handler has been measured. */
  const together = async <Result>(start: () => Promise<Result>[]) => {
    await post(randomUUID());
    const [first, ...others] = [post(randomUUID()), ...start()];
    return (await Promise.all([first, Promise.all(others as Promise<Result>[])]))[1];
  };
  return { service, saga, calls, logged, special, runs, refusals, post, deliver, together };
}

for (const [name, orm] of Object.entries(orms)) {
  await test(`${name}: requests share a transaction, and each has its own reply, context and events`, async () => {
    const [{ calls, post, together }, all] = [bench(orm), ids(5)];
    const responses = await together(() => all.map((id) => post(id)));
    assert.deepEqual(
      responses.map(({ body }) => body),
      all.map((id) => ({ id, user: id, tenant: id })),
    );
    assert.deepEqual(await transactions(all), [0, 0, 0, 0, 0]);
    assert.deepEqual(calls.slice(4), ["claim_requests", "begin_batch", "apply_batch"]);
    const own = `select count(*) from mesh.outbox
                 where partition_key = any ($1) and strpos(headers, '"ce-ctxtenant","' || partition_key) > 0`;
    assert.deepEqual(await column(own, all), ["5"]);
  });

  await test(`${name}: a handler that fails before its first statement leaves its batch`, async () => {
    const [{ runs, refusals, post, deliver, together }, events, steps, requests] = [bench(orm), ids(3), ids(3), ids(3)];
    for (const [part, all] of Object.entries({ work: events, step: steps })) {
      refusals.set(all[1] as string, new Reject("no"));
      const [{ index, status, body }, ...more] = (await deliver(part, all)).body.failures;
      assert.deepEqual([index, status, body, more], [1, 422, "no", []]);
      assert.deepEqual(await column("select count(*) from mesh.inbox where event_id = any ($1)", all), ["2"]);
    }
    assert.deepEqual(await column("select count(*) from mesh.saga_state where key = any ($1)", steps), ["2"]);
    refusals.set(requests[1] as string, Problem.conflict("no"));
    const responses = await together(() => requests.map((id) => post(id, id)));
    assert.deepEqual(
      responses.map(({ status }) => status),
      [200, 409, 200],
    );
    for (const all of [events, steps, requests]) {
      assert.deepEqual([runs.filter((id) => all.includes(id as never)), await transactions(all)], [all, [0, 0]]);
      assert.deepEqual(await column("select count(*) from mesh.outbox where partition_key = any ($1)", all), ["2"]);
    }
  });

  await test(`${name}: a statement that is not plain is not sent among others, and its part stays alone`, async () => {
    const { calls, logged, special, deliver } = bench(orm);
    const all = ids(3);
    // A sequence shows a statement that was rolled back.
    await direct.query(`create sequence sent_by_${name}`);
    const text = `select set_config('timezone', '-9', true), nextval('sent_by_${name}')`;
    special.set(all[1] as string, ({ db }) => orm.statement(db, text).then(Boolean, Boolean));
    const refusal = { handler_ms: [], runs_alone: "it has a statement that can change the session" };
    for (const list of [all, ids(3)]) assert.deepEqual((await deliver("work", list)).body, refusal);
    assert.deepEqual(calls, ["claim_all", "begin_batch"]);
    assert.deepEqual(logged, [`shop: work runs alone from now on: ${refusal.runs_alone}`]);
    assert.deepEqual(await column(`select is_called from sent_by_${name}`), [false]);
    for (const id of all) assert.equal((await deliver("work", [id])).status, 200);
    assert.deepEqual(await transactions(all), [0, 1, 2]);
    assert.equal((await deliver("step", ids(3))).body.handler_ms.length, 3);
  });

  await test(`${name}: a nested transaction keeps its batch, and opens no subtransaction`, async () => {
    const { special, deliver } = bench(orm);
    const all = ids(3);
    const nested: Handler = ({ db }, id) =>
      orm.savepoint(db, async (inner) => orm.statement(inner, `insert into note values ('${id}')`));
    for (const id of all) special.set(id, nested);
    await deliver("work", all);
    assert.deepEqual(await transactions(all), [0, 0, 0, 0, 0, 0]);
  });
}

await test("a handler that takes the insides of its connection runs alone", async () => {
  const { special, deliver } = bench(orms.pg);
  const all = ids(2);
  special.set(all[0] as string, ({ db }) => (db as pg.Client).connection);
  assert.match((await deliver("work", all)).body.runs_alone, /insides of its connection/);
});

await test("a listener of the pool ends batches if it can get the connection", async (t) => {
  const pool = new pg.Pool({ connectionString: server.url });
  t.after(() => pool.end());
  const orm = ORMS.pg(pool);
  const hook = (client: unknown) => client;
  const gauges = [() => pool.idleCount, new Function("return this.idleCount")];
  const hooks = [hook, hook.bind(null), (...args: unknown[]) => args, (client = {}) => client];
  const shared = [];
  for (const listener of [...gauges, ...hooks, new Function("return arguments[0]")] as (() => void)[]) {
    pool.on("acquire", listener);
    shared.push((await bench(orm).deliver("work", ids(2))).body.handler_ms.length);
    pool.off("acquire", listener);
  }
  assert.deepEqual(shared, [2, 2, 0, 0, 0, 0, 0]);
});

await test("the log has each part's first lasting reason to run alone, and no passing one", async (t) => {
  const pool = new pg.Pool({ connectionString: server.url });
  t.after(() => pool.end());
  const [{ logged, special, post, deliver }, failing] = [bench(ORMS.pg(pool)), ids(2)];
  special.set(failing[0] as string, () => Promise.reject(new Error("not yet")));
  await deliver("work", failing);
  const ofMiddleware = new AsyncLocalStorage<object>();
  for (const _ of [1, 2]) await ofMiddleware.run({}, () => deliver("work", ids(2)));
  pool.on("release", (_, client) => client);
  for (const id of ids(2)) await Promise.all([deliver("work", ids(2)), post(id), post(`${id}-1`, undefined, "alone")]);
  assert.deepEqual(
    logged.map((line) => /^shop: (\S+) runs alone.*(AsyncLocalStorage|release)/.exec(line)?.slice(1)).sort(),
    [
      ["post-shared", "release"],
      ["work", "AsyncLocalStorage"],
    ],
  );
});

await test("a key that is repeated in a batch or after it has one effect", async () => {
  const [{ post, together }, [a = "", b = "", c = ""]] = [bench(orms.pg), ids(3)];
  const responses = await together(() => [a, b, a, c].map((id) => post(id, id)));
  const [first, later] = [responses[0], await together(() => [a, b].map((id) => post(id, id)))];
  assert.deepEqual(
    [first, responses[2], ...later].map((it) => [it?.body.id, it?.headers["idempotency-replayed"]]),
    [[a, undefined], ...[a, a, b].map((id) => [id, "true"])],
  );
  assert.deepEqual(await transactions([a, b, c]), [0, 0, 0]);
});

await test("a failing request fails no other, and an invalid one fails no batch", async () => {
  const [{ service, special, post, together }, all, valid] = [bench(orms.pg), ids(3), ids(2)];
  special.set(all[1] as string, () => Promise.reject(Problem.conflict("no")));
  const statuses = async (start: () => ReturnType<typeof post>[]) => (await together(start)).map((it) => it.status);
  assert.deepEqual(await statuses(() => all.map((id) => post(id))), [200, 409, 200]);
  assert.deepEqual(await transactions(all), [0, 1]);
  const invalid = () => send(service, "POST /shared", { id: 7 });
  assert.deepEqual(await statuses(() => [invalid(), ...valid.map((id) => post(id))]), [422, 200, 200]);
  assert.deepEqual(await transactions(valid), [0, 0]);
});

await test("after a commit without an answer, only a request with a key runs again", async () => {
  const transaction: Database<unknown>["transaction"] = async (work, timeoutMs) => {
    const result = await orms.pg.database.transaction(work, timeoutMs);
    if (calls.at(-1) === "apply_batch") throw new Outage(new Error("the connection was reset"));
    return result;
  };
  hookFinders.set(transaction, () => undefined);
  const [{ calls, post, together }, [a = "", b = ""]] = [bench(orms.pg, { transaction }), ids(2)];
  const [keyed, bare] = await together(() => [post(a, a), post(b)]);
  assert.deepEqual([keyed?.status, keyed?.headers["idempotency-replayed"], bare?.status], [200, "true", 503]);
  assert.match(bare?.body.detail, /may have been done/);
  assert.deepEqual(await transactions([a, b]), [0, 0]);
});

await test("a request in a batch continues its flow", async () => {
  const [{ special, post, together }, [a = "", b = "", flow = ""]] = [bench(orms.pg), ids(3)];
  special.set(b, (tx) => (tx as RequestTx<unknown>).continueFlow(flow));
  await together(() => [post(a), post(b)]);
  const joined = "select partition_key from mesh.outbox where strpos(headers, left(mesh.flow_id($1)::text, 23)) > 0";
  assert.deepEqual([await transactions([a, b]), await column(joined, flow)], [[0, 0], [b]]);
});

await test("members that a slow batch has left run later", async () => {
  const [{ special, post, deliver, together }, events, requests] = [bench(orms.pg), ids(3), ids(3)];
  for (const id of [events[1], requests[1]]) special.set(id as string, () => (now += 7_200_000));
  assert.deepEqual((await deliver("work", events, 50)).body, { handler_ms: [0, 7_200_000] });
  assert.deepEqual((await deliver("work", events, 50)).body, { handler_ms: [0, 0, 0] });
  assert.deepEqual((await deliver("work", events, 50)).body, { handler_ms: [0, 0, 0] });
  await together(() => requests.map((id) => post(id)));
  for (const all of [events, requests]) assert.deepEqual(await transactions(all), [0, 0, 2]);
});

await test("steps come in lists, with a transaction or pure", async () => {
  const [{ service, saga, calls, deliver }, all] = [bench(orms.pg), ids(3)];
  assert.deepEqual((await deliver("step", all.slice(0, 1))).body, { handler_ms: [0] });
  assert.equal((await deliver("step", all)).status, 200);
  assert.deepEqual(calls.slice(4), ["claim_all", "begin_batch", "apply_batch"]);
  assert.deepEqual(await transactions(all), [0, 1, 1]);
  for (const id of all) assert.deepEqual(await saga.read(id), { runs: 1 });

  saga.on(Done, { name: "pure" }, (state) => {
    assert.equal(user.getStore(), undefined);
    user.enterWith("an earlier step");
    state.runs++;
  });
  const step = (runs: unknown) => ({ event: posted("shop.done.v1", { id: "k" }), state: { runs }, version: 1 });
  const answer = (runs: number) => ({ state: { runs }, version: 1, ended: false, effects: [] });
  assert.deepEqual((await send(service, "POST /mesh/steps/pure", [step(1), step(5)])).body, [answer(2), answer(6)]);
  assert.deepEqual((await send(service, "POST /mesh/steps/pure", [step(1), step("x")])).body, { handler_ms: [] });
  assert.equal((await send(service, "POST /mesh/steps/pure", step("x"))).status, 422);
});

await test("subscribers and steps take the service's batch unless they have their own, and requests do not", async () => {
  const [{ service, saga, post }, all] = [bench(orms.pg), ids(12)];
  await Promise.all(all.map((id) => post(id, undefined, "alone")));
  assert.deepEqual(await transactions(all), [...all.keys()]);
  service.subscriber("alone", Asked, { batch: 1 }, () => undefined);
  service.call("call", Asked, {}, () => undefined);
  saga.on(Done, { batch: 1 }, () => undefined);
  type Parts = { batch?: number }[];
  const { subscribers, sagas } = describe(service.registry) as { subscribers: Parts; sagas: [{ steps: Parts }] };
  const batches = [...subscribers, ...sagas[0].steps].map(({ batch }) => batch);
  assert.deepEqual(batches, [256, 1, undefined, 256, undefined]);
  for (const batch of [0, 1.5, 257])
    assert.throws(() => sagamesh.service("shop", { batch }), /an integer from 1 to 256/);
  assert.throws(() => saga.on(Done, { name: "big", batch: 257 }, () => undefined), /the step big: `batch`/);
});

await test("the sidecar gets a hint after a request, a batch and a publisher's transaction", async (t) => {
  const [{ service, post, together }, socket] = [bench(orms.pg), createSocket("udp4")];
  t.after(() => socket.close());
  await once(socket.bind(0, "127.0.0.1"), "listening");
  let hints = 0;
  socket.on("message", () => hints++);
  for (const hint_port of [socket.address().port, 0, "1"])
    await send(service, "POST /mesh/health/program", { hint_port });
  await together(() => ids(3).map((id) => post(id)));
  await orms.pg.own((db) => service.publisher("import", [Done]).within(db, (tx) => tx.publish(Done, { id: "k" })));
  while (hints < 4) await once(socket, "message");
});

await test("the first request of a burst waits for the others only soon after a large batch", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const sizes: number[] = [];
  const queue = new RequestQueue(() => 16, assert.fail);
  const waiter = { signal: new AbortController().signal, refuse: assert.fail };
  const batcher = new Batcher<Waiter & { answer: (value: unknown) => void }>(queue, 128, (members) => {
    sizes.push(members.length);
    for (const { answer } of members) setImmediate(answer, undefined);
    return Promise.resolve(members.map(() => 0.1));
  });
  const burst = async (length: number) => {
    await Promise.all(Array.from({ length }, () => new Promise((answer) => batcher.add({ ...waiter, answer }))));
    return sizes.splice(0);
  };
  await burst(1);
  assert.deepEqual([await burst(24), await burst(25), await burst(5)], [[1, 23], [1, 24], [5]]);
  now = 1000;
  assert.deepEqual(await burst(5), [1, 4]);
});

await Promise.all([direct.end(), ...Object.values(orms).map(({ database }) => database.close())]);
await server.stop();
