// The queue of requests and their limit on locks, on a real PostgreSQL and behind real servers.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { Agent, request, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { Socket, type AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";

import express from "express";
import fastify from "fastify";
import pg from "pg";
import { z } from "zod";

import { hookFinders } from "../src/connection/hooks.ts";
import type { Emitter } from "../src/effects.ts";
import { Outage } from "../src/failure.ts";
import * as sagamesh from "../src/index.ts";
import type { Database, Service, Tx } from "../src/index.ts";
import { middleware } from "../src/mounts/express.ts";
import { plugin } from "../src/mounts/fastify.ts";
import { TestBed } from "../src/testing/bed.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send, stopClock } from "./harness.ts";
import { ORMS } from "./orms.ts";
import { startServer } from "./server.ts";

const BODY = z.object({ id: z.string() });
const Asked = sagamesh.event("desk.asked", BODY, { key: "id" });
const REFUSAL = [503, "1", "the service has more work than it can do"];
/** Longer than the queue's limit, which `stopClock` extends by an hour. */
const TOO_LONG_MS = 7_200_000;

let now = 0;
const startClock = stopClock(() => now);

const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query("create table stock as select 1 as pieces");

async function until(isMet: () => unknown): Promise<void> {
  while (!isMet()) await sleep(5);
}

const outline = ({ status, headers, body }: Awaited<ReturnType<typeof send>>) => [
  status,
  headers["retry-after"],
  body?.detail,
];

/** A service on a pool of two, of which requests get one. Its handlers note their id, and run what `special` has for it. */
async function bench(t: TestContext, name: keyof typeof ORMS = "pg", wrap = (database: Database<unknown>) => database) {
  const orm = await ORMS[name]({ connectionString: server.url, max: 2 });
  t.after(() => orm.database.close());
  const [runs, logged, database] = [[] as string[], [] as string[], wrap(orm.database)];
  const special = new Map<string, (db: unknown) => unknown>();
  const service = sagamesh.service("shop", { db: database, log: (message) => logged.push(message) });
  const handle = ({ db }: Tx<unknown, never>, { id }: { id: string }) => (runs.push(id), special.get(id)?.(db));
  service.operation("POST /alone", BODY, {}, handle);
  service.operation("POST /shared", BODY, { batch: 4 }, handle);
  service.subscriber("work", Asked, {}, handle);
  const post = (path: string, id: string, headers = {}) => send(service, `POST /${path}`, { id }, headers);
  const deliver = (id: string) => {
    const event = posted("desk.asked.v1", { id }, { id: randomUUID(), subject: id, correlationid: randomUUID() });
    const part = service.registry.subscribers.get("work") as Emitter;
    return send(service, "POST /mesh/subscribers/work", withTicket(part, event as never));
  };
  /** Holds the requests' connection until the result is called. */
  const occupy = async () => {
    const [begun, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    special.set("holder", () => (runs.pop(), begun.resolve(), gate.promise));
    const holding = post("alone", "holder");
    await begun.promise;
    return async () => (gate.resolve(), assert.equal((await holding).status, 204));
  };
  // The first transaction measures the handler, after which batches form.
  assert.equal((await post("shared", "first")).status, 204);
  runs.pop();
  return { ...orm, database, service, runs, logged, special, post, deliver, occupy };
}

const MOUNTS: Record<string, (service: Service<unknown>, before: (socket: Socket) => unknown) => Promise<Server>> = {
  async express(service, before) {
    const app = express().use(async ({ socket }, _, next) => (await before(socket), next()), middleware(service));
    const listening = app.listen(0, "127.0.0.1");
    await once(listening, "listening");
    return listening;
  },
  async fastify(service, before) {
    const app = fastify().addHook("preHandler", async ({ socket }) => void (await before(socket)));
    await app.register(plugin(service)).listen({ host: "127.0.0.1", port: 0 });
    return app.server;
  },
};

for (const [name, mount] of Object.entries(MOUNTS)) {
  await test(`${name}: a request whose client has left does not begin, and one that has begun finishes`, async (t) => {
    const { service, database, statement, runs, logged, special, post, occupy } = await bench(t);
    let isSlow = false;
    const listening = await mount(service, (socket) => isSlow && once(socket, "close"));
    const agent = new Agent({ keepAlive: true, maxSockets: 1 });
    t.after(() => (agent.destroy(), listening.close()));
    const start = async (path: string, id: string) => {
      const { port } = listening.address() as AddressInfo;
      const headers = { "content-type": "application/json" };
      const client = request({ host: "127.0.0.1", port, method: "POST", path: `/${path}`, headers, agent });
      client.on("error", Boolean).end(JSON.stringify({ id }));
      const [{ socket }, response] = (await once(listening, "request")) as [IncomingMessage, ServerResponse];
      await setImmediate();
      return { client, socket, leave: () => Promise.all([once(response, "close"), client.destroy()]) };
    };

    const free = await occupy();
    for (const path of ["alone", "shared"]) await (await start(path, "left the queue")).leave();
    isSlow = true;
    await (await start("alone", "left earlier")).leave();
    isSlow = false;
    await free();

    // The application has taken the whole pool, so these requests wait there after their turn.
    for (const path of ["alone", "shared"]) {
      const gate = Promise.withResolvers<void>();
      const own = [1, 2].map(() => database.transaction(() => gate.promise, 1000));
      await (await start(path, "left the pool")).leave();
      gate.resolve();
      await Promise.all(own);
    }

    const gate = Promise.withResolvers<void>();
    special.set("begun", (db) => gate.promise.then(() => statement(db, `create table left_${name} ()`)));
    const { leave } = await start("alone", "begun");
    await until(() => runs.includes("begun"));
    await leave();
    gate.resolve();
    await post("alone", "last");
    await direct.query(`table left_${name}`);
    assert.deepEqual([runs, logged], [["begun", "last"], []]);

    const listeners = new Set<number>();
    for (const id of ["a", "b", "c"]) {
      const { client, socket } = await start("alone", id);
      await once(client.on("response", (response) => response.resume()), "close");
      listeners.add(socket.listenerCount("close") + socket.listenerCount("end"));
    }
    assert.equal(listeners.size, 1);
  });
}

for (const name of Object.keys(ORMS) as (keyof typeof ORMS)[]) {
  await test(`${name}: deliveries, health checks, replays and the test bed pass the waiting requests`, async (t) => {
    const { service, database, runs, post, deliver, occupy } = await bench(t, name);
    const free = await occupy();
    const waiting = [post("alone", "single"), post("shared", "batched")];
    await setImmediate();
    assert.equal((await deliver("delivery")).status, 200);
    assert.equal((await send(service, "POST /mesh/health/program", {})).status, 204);
    assert.equal((await send(service, "POST /mesh/operations/post-alone", { body: { id: "replay" } })).status, 204);
    const bed = await TestBed.start(service, { url: server.url, db: () => database });
    assert.equal((await bed.request("POST /shared", { id: "bed" })).status, 204);
    await free();
    await Promise.all(waiting);
    assert.deepEqual(runs, ["delivery", "replay", "bed", "single", "batched"]);
  });
}

await test("in an overload a batch takes the newest requests, and a refusal writes no line of its own", async (t) => {
  const { runs, logged, post, occupy } = await bench(t);
  const free = await occupy();
  const old = [post("shared", "old"), post("alone", "old")];
  await setImmediate();
  now += TOO_LONG_MS;
  const young = ["1", "2", "3", "4", "5", "6"].map((id) => post("shared", id));
  assert.deepEqual((await Promise.all(old)).map(outline), [REFUSAL, REFUSAL]);
  await free();
  assert.deepEqual(new Set((await Promise.all(young)).map(({ status }) => status)), new Set([204]));
  assert.deepEqual([runs, logged], [["3", "4", "5", "6", "1", "2"], ["shop: is overloaded:"]]);
});

await test("a batch leaves out a member whose client has left while it waited for the pool", async (t) => {
  const { service, database, runs, post, occupy } = await bench(t);
  const [free, gate, client] = [await occupy(), Promise.withResolvers<void>(), new Socket()];
  const all = [post("shared", "a"), send(service, "POST /shared", { id: "left" }, {}, client), post("shared", "b")];
  const own = [1, 2].map(() => database.transaction(() => gate.promise, 1000));
  await free();
  await once(client.destroy(), "close");
  gate.resolve();
  await Promise.all([...own, ...all]);
  assert.deepEqual(runs, ["a", "b"]);
});

await test("a request whose batch may have committed has an unknown outcome if the queue refuses it then", async (t) => {
  let losesCommit = false;
  const { special, post, occupy } = await bench(t, "pg", (database) => {
    const transaction: Database<unknown>["transaction"] = async (...args) => {
      const result = await database.transaction(...args);
      if (losesCommit) throw new Outage(new Error("the connection was reset"));
      return result;
    };
    hookFinders.set(transaction, () => undefined);
    return { ...database, transaction };
  });
  special.set("b", () => void (losesCommit = true));
  special.set("slow", () => void ((losesCommit = false), (now += TOO_LONG_MS)));
  const free = await occupy();
  const members = ["a", "b"].map((id) => post("shared", id, { "idempotency-key": randomUUID() }));
  await setImmediate();
  await Promise.all([post("alone", "slow"), free()]);
  for (const { body } of await Promise.all(members)) assert.equal(body.type, "urn:mesh:problem:outcome-unknown");
});

startClock();

await test("a request's wait for a lock is limited, and a delivery's is not", { concurrency: true }, async (t) => {
  t.mock.method(performance, "now", () => now);
  const holder = await direct.connect();
  await holder.query("begin; update stock set pieces = 2");
  t.after(() => holder.query("rollback").finally(() => holder.release()));
  const ownAdapter = (database: Database<unknown>): Database<unknown> => ({
    ...database,
    transaction: (work, timeoutMs) => database.transaction(work, timeoutMs),
  });
  const check = async (t: TestContext, name: keyof typeof ORMS, wrap?: typeof ownAdapter) => {
    const { database, statement, runs, special, post, deliver } = await bench(t, name, wrap);
    const limits: unknown[] = [];
    special.set("show", async (db) => {
      const [row] = await database.query(db, "select current_setting('lock_timeout') as value", []);
      limits.push(row?.value);
    });
    special.set("locked", async (db) => statement(db, "update stock set pieces = 3"));
    await post("alone", "show");
    assert.deepEqual(outline(await post("alone", "locked")), [503, "1", "the request waited too long for a lock"]);
    await post("alone", "show");
    await post("shared", "show");
    await deliver("show");
    assert.deepEqual([limits, runs.filter((id) => id === "locked")], [["2s", "100ms", "2s", "0"], ["locked"]]);
  };
  await Promise.all([
    ...(Object.keys(ORMS) as (keyof typeof ORMS)[]).map((name) => t.test(name, (t) => check(t, name))),
    t.test("an adapter of the application", (t) => check(t, "pg", ownAdapter)),
  ]);
});

await direct.end();
await server.stop();
