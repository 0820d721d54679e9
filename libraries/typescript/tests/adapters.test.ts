// Each adapter on a real PostgreSQL, with a pool of the application's own.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { cpSync, readFileSync, symlinkSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import express from "express";
import pg from "pg";
import copyStreams from "pg-copy-streams";
import Cursor from "pg-cursor";
import { z } from "zod";

import { poolOptions, postgres } from "../src/adapters/pg.ts";
import * as sagamesh from "../src/index.ts";
import { event, Reject, Reply, type Database, type Delivery } from "../src/index.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, postgresError, send, stopClock } from "./harness.ts";
import { link } from "./link.ts";
import { ALL_ORMS, ORMS, type Orm } from "./orms.ts";
import { startServer } from "./server.ts";

const id = z.object({ id: z.string() });
const [Asked, Done] = [event("desk.asked", id, { key: "id" }), event("done", id, { key: "id" })];
type Handler = (tx: Delivery<unknown, typeof Done>) => unknown;

const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query("create table note (name text)");

/** A service whose subscribers run the handler that each delivery brings along. */
async function bench(name: string, connect: (options: pg.PoolConfig) => Orm<unknown> | Promise<Orm<unknown>>) {
  const way = await link(server.url);
  const orm = await connect({ connectionString: way.url, max: 4, idleTimeoutMillis: 0 });
  const service = sagamesh.service("shop", { db: orm.database, log: () => undefined });
  const handlers = new Map<string, Handler>();
  const handle = (tx: Parameters<Handler>[0], { id }: { id: string }) => handlers.get(id)?.(tx);
  service.subscriber("work", Asked, { publishes: [Done], timeout: "1h" }, handle);
  service.subscriber("hurry", Asked, { publishes: [Done], timeout: "2s" }, handle);
  const deliverTo = (subscriber: string, ...batch: Handler[]) => {
    const events = batch.map((handler) => {
      const id = randomUUID();
      handlers.set(id, handler);
      const event = posted("desk.asked.v1", { id }, { id, subject: id, correlationid: id });
      return withTicket({ service: "shop", name: subscriber, publishes: [Done] }, event as never);
    });
    return send(service, `POST /mesh/subscribers/${subscriber}`, events);
  };
  const taken = async (text: string) =>
    (await direct.query(text, [`${name}/%`])).rows.map((row) => row.name.split("/")[1]).sort();
  return {
    ...orm,
    ...{ name, service, way, deliverTo },
    deliver: (...batch: Handler[]) => deliverTo("work", ...batch),
    write: (db: unknown, note: string) => orm.statement(db, `insert into note values ('${name}/${note}')`),
    /** The rows and the events since the last call. */
    committed: async () => ({
      rows: await taken("delete from note where name like $1 returning name"),
      events: await taken("delete from mesh.outbox where partition_key like $1 returning partition_key as name"),
    }),
  };
}

const pipelined = (options: pg.PoolConfig) => ORMS.pg({ ...options, pipeline: true });
const benches = await Promise.all(Object.entries({ ...ALL_ORMS, pipelined }).map(([name, open]) => bench(name, open)));

function each(title: string, check: (bench: (typeof benches)[number]) => Promise<unknown>) {
  return test(title, { concurrency: true, timeout: 300_000 }, async (t) => {
    await Promise.all(benches.map((bench) => t.test(bench.name, async () => void (await check(bench)))));
  });
}

async function assertRefused(...uses: (() => unknown)[]) {
  const isEnded = (error: Error) => /has ended|already closed|nested transactions/.test(`${error} ${error.cause}`);
  for (const use of uses) await assert.rejects(async () => use(), isEnded);
}

async function until(text: string) {
  while ((await direct.query(text)).rowCount === 0) await sleep(50);
}

const lock = (name: string) => `select 1 from pg_advisory_xact_lock(hashtext('${name}'))`;
const isFree = (name: string) => `select where pg_try_advisory_xact_lock(hashtext('${name}'))`;

/** Holds a lock until the function that it returns is called. */
async function hold(name: string) {
  const client = await direct.connect();
  await client.query(`begin; ${lock(name)}`);
  return () => client.query("commit").finally(() => client.release());
}

const startClock = stopClock();
await each("whatever a handler has kept is refused after its end, also within its batch", async (bench) => {
  const { write, savepoint, deliver, committed } = bench;
  const uses: (() => unknown)[] = [];
  const keep: Handler = async (tx) => {
    const built = write(tx.db, "built");
    await savepoint(tx.db, async (inner) => uses.push(() => write(inner, "inner")));
    uses.push(
      () => built,
      () => write(tx.db, "late"),
      () => savepoint(tx.db, async () => undefined),
      () => tx.publish(Done, { id: "k" }),
      () => tx.setContext("tenant", "acme"),
    );
  };
  const { status, body } = await deliver(keep, async ({ db }) => {
    await assertRefused(...uses);
    await write(db, "second");
  });
  assert.equal(status, 200, body);
  await assertRefused(...uses);
  assert.deepEqual(await committed(), { rows: ["second"], events: [] });
});
startClock();

await each("an outcome's db ends with it, and a publisher's stays the application's", async (bench) => {
  const { name, service, write, own, committed } = bench;
  let kept: unknown;
  const outcome = async ({ db }: { db: unknown }) => ((kept = db), "found");
  service.operation("POST /wait", z.undefined(), { outcome }, () => Reply.accepted().awaiting("k"));
  assert.equal((await send(service, "POST /wait", undefined, { prefer: "wait=60" })).body, "found");
  await assertRefused(() => write(kept, "late"));
  await own(async (db) => {
    kept = await service.publisher("import", [Done]).within(db, (tx) => (tx.publish(Done, { id: `${name}/a` }), tx.db));
    await write(kept, "after");
  });
  assert.deepEqual(await committed(), { rows: ["after"], events: ["a"] });
});

await each("no write commits after a failed branch, or after the handler's own rollback", async (bench) => {
  const { name, write, statement, deliver, committed } = bench;
  let branch: Promise<unknown> = Promise.resolve();
  const failed = await deliver(({ db }) => {
    branch = (async () => {
      for (let count = 0; count < 50; count++) await write(db, "branch");
    })();
    return Promise.all([branch, write(db, "first").then(() => Promise.reject(new Error("no sofa")))]);
  });
  assert.deepEqual([failed.status, failed.body], [500, "no sofa"]);
  await assertRefused(() => branch);
  const strays: Handler[] = [
    ({ db }) => Promise.all([statement(db, "rollback"), write(db, "queued")]),
    ({ db }) => Promise.all([statement(db, "/* done */ COMMIT").then(Boolean, Boolean), write(db, "queued")]),
    ({ db }) => statement(db, `abort; insert into note values ('${name}/joined')`),
  ];
  for (const stray of strays) {
    const { status, body } = await deliver(stray);
    assert.match(`${status} ${body}`, /^500 the handler has ended its transaction/);
  }
  assert.deepEqual(await committed(), { rows: [], events: [] });
});

await test("a handler reads through a cursor and writes with COPY, and runs alone for that", async (t) => {
  const { name, deliverTo, committed } = benches[0] as (typeof benches)[number];
  const copy: Handler = async (tx) => {
    const db = tx.db as pg.ClientBase;
    const cursor = db.query(new Cursor<{ n: number }>("select generate_series(1, 9) as n"));
    const lines = (await cursor.read(2)).map(({ n }) => `${name}/${n}\n`);
    await cursor.close();
    await pipeline(Readable.from(lines), db.query(copyStreams.from("copy note from stdin")));
  };
  t.after(stopClock());
  assert.equal((await deliverTo("hurry", copy)).status, 200);
  assert.match((await deliverTo("hurry", copy, copy)).body.runs_alone, /COPY, a cursor/);
  assert.deepEqual((await committed()).rows, ["1", "2"]);
});

await each("events follow their savepoint, in a handler and in a publisher", async (bench) => {
  const { name, service, write, statement, savepoint, own, deliver, committed } = bench;
  const handler = async (tx: Pick<Parameters<Handler>[0], "db" | "publish">) => {
    const both = async (db: unknown, note: string) => {
      await write(db, note);
      tx.publish(Done, { id: `${name}/${note}` });
    };
    await both(tx.db, "before");
    const undone = savepoint(tx.db, async (db) => {
      await savepoint(db, (inner) => both(inner, "inner"));
      await both(db, "outer");
      await statement(db, "select 1 / 0");
    });
    await assert.rejects(undone);
    await savepoint(tx.db, (db) => both(db, "released"));
    for (const text of ['SAVEPOINT "A;"', "/* savepoint x; */ savepoint B", 'rollback work to savepoint "A;"']) {
      await statement(tx.db, text);
      await both(tx.db, text.startsWith("rollback") ? "written" : "lost");
    }
  };
  const kept = ["before", "released", "written"];
  assert.equal((await deliver(handler)).status, 200);
  assert.deepEqual(await committed(), { rows: kept, events: kept });
  await own((db) => service.publisher("saving", [Done]).within(db, handler));
  assert.deepEqual(await committed(), { rows: kept, events: kept });
});

await each("a handler reads a saga in its own transaction, and not after its end", async (bench) => {
  const { name, service, statement, deliver } = bench;
  const saga = service.saga("order", z.object({ count: z.int().default(0) }));
  let [inside, proceed]: [unknown, (_: unknown) => void] = [undefined, Boolean];
  let later: unknown = "unread";
  await deliver(async ({ db }) => {
    await statement(db, `insert into mesh.saga_state (saga, key, state) values ('order', '${name}', '{"count": 7}')`);
    inside = await saga.read(name);
    later = new Promise((resolve) => (proceed = resolve)).then(() => saga.read(name));
    throw new Error("undone");
  });
  proceed(undefined);
  assert.deepEqual([inside, await later], [{ count: 7 }, undefined]);
});

await each("an error is an outage only if the service's own database or connection is at fault", async (bench) => {
  const { statement, savepoint, deliver } = bench;
  const raise = (code: string) => `do $$ begin raise using errcode = '${code}'; end $$`;
  const cases: [Handler, number][] = [
    [({ db }) => statement(db, "select $1::int, $2::int", 1), 500],
    [({ db }) => statement(db, "select $1::int", ...Array(66_000).fill(1)), 500],
    [({ db }) => statement(db, raise("08001")), 500],
    [() => direct.query(raise("57P03")), 500],
    [() => direct.query(raise("22023")), 500],
    [() => Promise.reject(postgresError("53100")), 500],
    [({ db }) => statement(db, raise("22023")), 422],
    [({ db }) => savepoint(db, async (inner) => statement(inner, raise("53100"))), 503],
    [({ db }) => statement(db, raise("25006")).then(Boolean, Boolean), 503],
    [({ db }) => statement(db, "select pg_terminate_backend(pg_backend_pid())").then(Boolean, Boolean), 503],
    [() => undefined, 200],
  ];
  for (const [handler, status] of cases) assert.equal((await deliver(handler)).status, status, String(handler));
});

await test("the adapter, errors and replies of another copy of the library work as its own", async (t) => {
  const folder = join(server.folder, "copy");
  for (const name of ["src", "package.json"])
    cpSync(new URL(`../${name}`, import.meta.url), join(folder, name), { recursive: true });
  symlinkSync(new URL("../node_modules", import.meta.url), join(folder, "node_modules"));
  const copy: typeof import("../src/index.ts") = await import(join(folder, "src/index.ts"));
  const adapter: typeof import("../src/adapters/pg.ts") = await import(join(folder, "src/adapters/pg.ts"));
  assert.notEqual(copy.Reject, Reject);
  const connect = (source: pg.PoolConfig) => ({ ...ORMS.pg(source), database: adapter.postgres(new pg.Pool(source)) });
  const { service, database, way, deliver, statement, savepoint, committed } = await bench("copy", connect);
  t.after(() => database.close().then(way.close));

  class NoAddress extends copy.Reject {}
  assert.ok(!(new Reject() instanceof NoAddress));
  const undone: Handler = ({ db, publish }) =>
    assert.rejects(
      savepoint(db, async () => {
        publish(Done, { id: "copy/undone" });
        throw new Error("undone");
      }),
    );
  service.operation("POST /accept", z.undefined(), {}, () => copy.Reply.accepted());
  service.operation("POST /refuse", z.undefined(), {}, () => Promise.reject(copy.Problem.conflict("sold out")));
  const answers = [
    await send(service, "POST /accept", undefined),
    await send(service, "POST /refuse", undefined),
    await deliver(() => Promise.reject(new NoAddress())),
    await deliver(() => Promise.reject(new copy.RetryAfter("1s"))),
    await deliver(({ db }) => statement(db, "select pg_terminate_backend(pg_backend_pid())")),
    await deliver(undone),
  ];
  assert.deepEqual(
    answers.map(({ status }) => status),
    [202, 409, 422, 429, 503, 200],
  );
  assert.deepEqual(await committed(), { rows: [], events: [] });
});

await each("a webhook that is a form continues its flow from the application's own route", async (bench) => {
  const { name, service, own, committed } = bench;
  const publisher = service.publisher("webhook", [Done]);
  const app = express().post("/webhook", express.urlencoded(), async ({ body }, response) => {
    await own((db) =>
      publisher.within(db, (tx) => {
        tx.continueFlow(body.order);
        tx.publish(Done, { id: body.id });
      }),
    );
    response.sendStatus(204);
  });
  const listening = app.listen(0, "127.0.0.1");
  await once(listening, "listening");
  const url = `http://127.0.0.1:${(listening.address() as AddressInfo).port}/webhook`;
  const body = new URLSearchParams({ order: name, id: `${name}/paid` });
  assert.equal((await fetch(url, { method: "POST", body }).finally(() => listening.close())).status, 204);
  const inFlow = "select from mesh.outbox where strpos(headers, left(mesh.flow_id($1)::text, 23)) > 0";
  assert.equal((await direct.query(inFlow, [name])).rowCount, 1);
  assert.deepEqual(await committed(), { rows: [], events: ["paid"] });
});

await each("a handler that outlives its timeout gives back its connection and its locks", async (bench) => {
  const { name, statement, deliver, deliverTo } = bench;
  const release = await hold(`${name} blocker`);
  const hang = (index: number) => async (tx: Parameters<Handler>[0]) => {
    await statement(tx.db, lock(`${name} ${index}`));
    await (index === 0 ? statement(tx.db, lock(`${name} blocker`)) : new Promise(Boolean));
  };
  const expire = async (index: number) => {
    let answer;
    // On a stalled machine, a delivery is sent back before it begins.
    do answer = await deliverTo("hurry", hang(index));
    while (answer.status === 429);
    assert.deepEqual([answer.status, answer.body], [500, "the handler took longer than 2s"]);
    await until(isFree(`${name} ${index}`));
  };
  await Promise.all([0, 1, 2, 3].map(expire));
  assert.equal((await deliver(() => undefined)).status, 200);
  await release();
});

await each("the wait for a connection is not the handler's time, and the sidecar learns of the pool", async (bench) => {
  const { name, service, statement, deliver, deliverTo } = bench;
  const release = await hold(`${name} pool`);
  const holding: Promise<unknown>[] = [];
  for (let count = 0; count < 4; count++) {
    await new Promise<void>((entered) => {
      const block: Handler = ({ db }) => {
        entered();
        return statement(db, lock(`${name} pool`));
      };
      holding.push(deliver(block));
    });
  }
  assert.equal((await send(service, "POST /mesh/health/program", {})).headers["mesh-pool"], "4/4");
  const waiting = deliverTo("hurry", () => undefined);
  await sleep(2500);
  await release();
  assert.equal((await waiting).status, 200);
  await Promise.all(holding);
});

await each("silent connections are replaced, and their locks released", async (bench) => {
  const { name, way, write, statement, own, deliver, committed } = bench;
  // This opens every connection of the pool.
  await Promise.all([1, 2, 3, 4].map(() => deliver(() => undefined)));
  let answers: ReturnType<typeof deliver>[] = [];
  const application = own(async (outer) => {
    await new Promise((resolve) => {
      const inTransaction = deliver(async ({ db }) => {
        await statement(db, lock(`${name} silent`));
        way.silence();
        resolve((answers = [inTransaction, deliver(() => undefined)]));
        await write(db, "silent");
      });
    });
    await statement(outer, "select 1");
  });
  await assert.rejects(application);
  const [interrupted, repeated] = await Promise.all(answers);
  assert.match(`${interrupted?.status} ${interrupted?.body}`, /^503 .* fallen silent$/);
  assert.equal(repeated?.status, 200, "it had only sent its begin");
  await until(isFree(`${name} silent`));
  // The fourth connection was idle, and is gone too.
  assert.equal((await deliver(({ db }) => write(db, "next"))).status, 200);
  assert.deepEqual(await committed(), { rows: ["next"], events: [] });
});

for (const loss of ["silence", "reset"] as const) {
  await each(`the first work after a ${loss} of the idle connections succeeds, and runs once`, async (bench) => {
    const { service, way, write, deliver, committed } = bench;
    const isHealthy = async () => (await send(service, "POST /mesh/health/program", {})).status === 204;
    let runs = 0;
    const work = ({ db }: { db: unknown }) => (runs++, write(db, loss).then(() => undefined));
    service.operation(`POST /${loss}`, z.undefined(), {}, work);
    await Promise.all([isHealthy(), ...[1, 2, 3, 4].map(() => deliver(() => undefined))]);
    way[loss]();
    const answers = await Promise.all([deliver(work), send(service, `POST /${loss}`, undefined)]);
    assert.deepEqual([...answers.map(({ status }) => status), runs], [200, 204, 2]);
    assert.deepEqual((await committed()).rows, [loss, loss]);
    assert.ok(await isHealthy());
  });
}

await test("a begin that waits in a pooler's queue keeps its connection", { timeout: 300_000 }, async (t) => {
  const way = await link(server.url);
  const pool = new pg.Pool({ connectionString: way.url, idleTimeoutMillis: 0 });
  t.after(() => pool.end().finally(way.close));
  const service = sagamesh.service("shop", { db: postgres(pool) });
  service.operation("POST /queued", z.undefined(), {}, () => undefined);
  const post = () => send(service, "POST /queued", undefined);
  const check = () => send(service, "POST /mesh/health/program", {});
  await Promise.all([check(), post(), post(), post()]);
  let changes = 0;
  for (const name of ["connect", "remove"] as const) pool.on(name, () => changes++);

  const serve = way.queue();
  const posting = post();
  // Each check waits for two seconds or more, in which the library also asks about the begin.
  const checks = [await check(), await check()];
  serve();
  const statuses = [...checks, await posting, await check()].map(({ status }) => status);
  assert.deepEqual([statuses, changes], [[204, 204, 204, 204], 0]);
});

await test("a connection that was reset fails no health check on an adapter of the application", async (t) => {
  const way = await link(server.url);
  const pool = new pg.Pool({ connectionString: way.url });
  t.after(() => pool.end().finally(way.close));
  const db: Database<pg.ClientBase> = {
    async transaction(work) {
      const client = (await pool.connect()).on("error", Boolean);
      return work(client).finally(() => client.release());
    },
    query: async (client, text) => (await client.query(text)).rows,
    close: async () => undefined,
  };
  assert.equal(await health("shop", db), "204 ");
  way.reset();
  assert.equal(await health("shop", db), "204 ");
});

await each("a slow statement and a lock wait are no silence, and a busy pool is healthy", async (bench) => {
  const { name, service, statement, own, deliver } = bench;
  const release = await hold(`${name} slow`);
  const wait = async (db: unknown) => statement(db, lock(`${name} slow`));
  const [application, ...waiting] = [own(wait), deliver(({ db }) => wait(db)), deliver(({ db }) => wait(db))];
  const slow = await deliver(async ({ db }) => {
    await statement(db, "select 1 from pg_sleep(7)");
    assert.equal((await send(service, "POST /mesh/health/program", {})).status, 204);
  });
  await release();
  await application;
  for (const { status, body } of [slow, ...(await Promise.all(waiting))]) assert.equal(status, 200, body);
});

/** The health of a service, as its status and its reason. */
async function health(name: string, db: Database<pg.ClientBase> | undefined) {
  const { status, body = "" } = await send(sagamesh.service(name, { db }), "POST /mesh/health/program", {});
  await db?.close();
  return `${status} ${body}`;
}

await test("values stay exact, and a failed apply is told from a lost commit", async () => {
  await direct.query(`
    create function die() returns trigger language plpgsql as
    'begin perform pg_terminate_backend(pg_backend_pid()), pg_sleep(60); return new; end';
    create trigger in_apply after insert on mesh.outbox
    for each row when (new.partition_key = 'apply') execute function die();
    create constraint trigger in_commit after insert on mesh.outbox initially deferred
    for each row when (new.partition_key = 'commit') execute function die()`);
  const text = `'); commit; -- \\' $1 $$ %s "é😀`;
  for (const options of [{}, { pipeline: true }]) {
    const db = postgres(new pg.Pool({ connectionString: server.url, ...options }));
    const service = sagamesh.service("shop", { db, log: () => undefined });
    service.operation("POST /notes", id, { publishes: [Done] }, (tx, body) => {
      tx.publish(Done, body);
      return { text };
    });
    assert.match((await send(service, "POST /notes", { id: "apply" })).body.detail, /does not answer/);
    assert.match((await send(service, "POST /notes", { id: "commit" })).body.detail, /may have been done/);
    // The second round gets the reply that the first has stored.
    const key = { "idempotency-key": "8e03978e-40d5-43dd-bc93-6894a57f9324" };
    assert.deepEqual((await send(service, "POST /notes", { id: "fine" }, key)).body, { text });
    await db.close();
  }
  await direct.query("drop function die cascade");
});

await test("the health check says why the program cannot work, also on an adapter of the application", async () => {
  await direct.query("create database bare");
  const closed = await link(server.url);
  closed.close();
  const at = (change: Partial<URL>) => Object.assign(new URL(server.url), change).href;
  const cases: [string, string, RegExp][] = [
    ["shop", server.url, /^204 $/],
    ["desk", server.url, /^503 the database belongs to the service shop: /],
    ["shop", at({ pathname: "/bare" }), /^503 the database has no schema mesh: .*sidecar shop migrate/],
    ["shop", at({ search: "options=-c%20default_transaction_read_only%3Don" }), /^503 the database is read-only: /],
    ["shop", closed.url, /^503 the program cannot connect .*ECONNREFUSED/],
  ];
  for (const [name, url, expected] of cases) {
    assert.match(await health(name, postgres(url)), expected);
    assert.match(await health(name, { ...postgres(url), inspect: undefined }), expected);
  }
  assert.equal(await health("shop", undefined), "204 ");
});

await test("the application's pool closes its idle connections as before, so that no firewall forgets them", async () => {
  const pool = new pg.Pool({ connectionString: server.url });
  const options = { ...pool.options };
  await health("shop", postgres(pool));
  assert.deepEqual({ ...pool.options }, options);
});

await test("TLS is set up as libpq's parameters say", async (t) => {
  const [cert, key] = [join(server.folder, "cert.pem"), join(server.folder, "key.pem")];
  const request = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=own -addext".split(" ");
  execFileSync("openssl", [...request, "subjectAltName=IP:127.0.0.1", "-out", cert, "-keyout", key], { stdio: "pipe" });
  const secured = await link(server.url, { cert: readFileSync(cert), key: readFileSync(key) });
  t.after(() => secured.close());
  const [tls, plain] = [secured.url.split("?")[0], server.url.split("?")[0]];
  const cases: [string, RegExp][] = [
    [`${plain}`, /^connected$/],
    [`${plain}?sslmode=require`, /does not support SSL/],
    [`${tls}?sslmode=disable`, /terminated|ECONNRESET/],
    [`${tls}?sslmode=verify-full`, /self.signed certificate/],
    [`${tls}?sslmode=verify-full&sslrootcert=${cert}.missing`, /ENOENT/],
    [`${tls}`, /^connected$/],
    [`${tls}?sslmode=require`, /^connected$/],
    [`${tls}?sslmode=verify-ca&sslrootcert=${cert}&sslcert=${cert}&sslkey=${key}`, /^connected$/],
  ];
  for (const [url, expected] of cases) {
    const pool = new pg.Pool(poolOptions(url));
    assert.match(await pool.query("select").then(() => "connected", String), expected, url);
    await pool.end();
  }
  assert.deepEqual(secured.presented.slice(-3), [false, false, true]);
});

for (const { way } of benches) way.close();
await Promise.all([direct.end(), ...benches.map(({ database }) => database.close())]);
await server.stop();
