// The application's own pool or client inside a handler, and the isolation level that the application has chosen.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";

import { PrismaPg } from "@prisma/adapter-pg";
import pg from "pg";
import Cursor from "pg-cursor";
import { DataSource, EntitySchema, type EntitySubscriberInterface } from "typeorm";
import { z } from "zod";

import { prisma } from "../src/adapters/prisma.ts";
import { typeorm } from "../src/adapters/typeorm.ts";
import * as sagamesh from "../src/index.ts";
import { event, outsideTransaction, type Database, type Delivery } from "../src/index.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send, stopClock } from "./harness.ts";
import { ORMS } from "./orms.ts";
import { PrismaClient } from "./probe/prisma/client/client.ts";
import { startServer } from "./server.ts";

const id = z.object({ id: z.string() });
const Asked = event("desk.asked", id, { key: "id" });
const Done = event("done", id, { key: "id" });
type Handler = (tx: Delivery<unknown, typeof Done>) => unknown;

const startClock = stopClock();
const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query(`create table note (name text);
                    create table probe_row (id bigserial primary key, kind text, key text, note text)`);

/** A service whose subscriber runs the handler that each delivery brings along. */
function bench<Db>(database: Database<Db>) {
  const service = sagamesh.service("shop", { db: database as Database<unknown>, log: () => undefined });
  const handlers = new Map<string, Handler>();
  service.subscriber("work", Asked, { publishes: [Done] }, (tx, { id }) => handlers.get(id)?.(tx));
  const deliver = (...batch: Handler[]) => {
    const events = batch.map((handler) => {
      const id = randomUUID();
      handlers.set(id, handler);
      const event = posted("desk.asked.v1", { id }, { id, subject: id, correlationid: id });
      return withTicket({ service: "shop", name: "work", publishes: [Done] }, event as never);
    });
    return send(service, "POST /mesh/subscribers/work", events);
  };
  const assertFails = async (handler: Handler, reason: RegExp) => {
    const { status, body } = await deliver(handler);
    assert.equal(status, 500);
    assert.match(body, reason);
  };
  return { service, deliver, assertFails };
}

/** Takes the rows and the events that were committed since the last call. */
async function committed(): Promise<string[]> {
  const { rows } = await direct.query(`with notes as (delete from note returning name),
                                            events as (delete from mesh.outbox returning 'event ' || partition_key)
                                       table notes union all table events order by 1`);
  return rows.map(({ name }) => name);
}

function signal() {
  let raise = () => {};
  const raised = new Promise<void>((resolve) => (raise = resolve));
  return { raise, raised };
}

const insert = (name: string) => `insert into note values ('${name}')`;
const failure = () => Promise.reject(new Error("no stock"));

for (const [name, connect] of Object.entries(ORMS)) {
  const { database, client, statement, savepoint, own } = await connect({ connectionString: server.url, max: 2 });
  const { service, deliver, assertFails } = bench(database);
  const write = async (name: string, db = client) => statement(db, insert(name));

  await test(`${name}: only a write in outsideTransaction outlives a failure`, async () => {
    const restock: Handler = async ({ db }) => {
      await write("single");
      await own((inner) => write("block", inner));
      await outsideTransaction(() => statement(client, insert("audit")));
      await statement(db, "select 1 / count(*)::int from note where name = 'block'");
    };
    await assertFails(async (tx) => (await restock(tx), failure()), /no stock/);
    assert.deepEqual(await committed(), ["audit"]);
    assert.equal((await deliver(restock)).status, 200);
    assert.deepEqual(await committed(), ["audit", "block", "single"]);
  });

  await test(`${name}: a batch sees the statements that join, and is kept by plain ones`, async () => {
    const { deliver } = bench(database);
    const listed = await deliver(
      () => statement(client, insert("returned")),
      () => own((db) => savepoint(db, (inner) => write("nested", inner))),
    );
    assert.equal(listed.body.handler_ms.length, 2);
    assert.equal((await direct.query("select distinct xmin::text from note")).rowCount, 1);
    const setTenant = () => statement(client, "select set_config('app.tenant', 'acme', false)");
    const refused = await deliver(() => write("lost"), setTenant);
    assert.deepEqual(refused.body, { handler_ms: [], runs_alone: "it has a statement that can change the session" });
    assert.deepEqual(await committed(), ["nested", "returned"]);
  });

  await test(`${name}: what cannot join fails the handler and names tx.db, also if it is caught`, async () => {
    const undo = (work: (db: unknown) => PromiseLike<unknown>) => own(async (db) => (await work(db), failure()));
    const refusals: [() => Promise<unknown>, RegExp][] = [
      [() => undo((db) => write("undone", db)), /rolled back a write.*`tx.db`/],
      [() => own((db) => write("strict", db), "serializable"), /from read committed to serializable.*`tx.db`/],
      [async () => statement(client, `begin; ${insert("text")}; commit`), /such a text.*`tx.db`/],
      [() => own((db) => savepoint(db, () => write("other").then(failure)).catch(Boolean)), /other code.*`tx.db`/],
    ];
    for (const [deed, reason] of refusals) await assertFails(() => deed().catch(Boolean), reason);
    assert.deepEqual(await committed(), []);

    const publisher = service.publisher("import", [Done]);
    const goesOn = await deliver(async (tx) => {
      await undo((db) => statement(db, "select 1 from note for update")).catch(Boolean);
      await own(async (db) => {
        await savepoint(db, (inner) => write("undone", inner).then(failure)).catch(Boolean);
        await publisher.within(db, ({ publish }) => publish(Done, { id: "publisher" }));
      }, "read committed");
      tx.publish(Done, { id: "handler" });
    });
    assert.equal(goesOn.status, 200, goesOn.body);
    assert.deepEqual(await committed(), ["event handler", "event publisher"]);
  });

  await test(`${name}: background work is neither lost nor cut in two, and a failed branch writes nothing`, async () => {
    const tasks: Promise<unknown>[] = [];
    const ended = signal();
    const { status } = await deliver(async () => {
      const begun = signal();
      const straddle = async (db: unknown) => {
        await write("first", db).then(begun.raise);
        await statement(db, "select 1 from pg_sleep(0.05)");
        await write("second", db);
      };
      tasks.push(own(straddle), ended.raised.then(() => write("later")));
      await begun.raised;
    });
    assert.deepEqual([status, await committed()], [200, ["first", "second"]]);
    ended.raise();
    await Promise.all(tasks);
    assert.deepEqual(await committed(), ["later"]);

    const failed = signal();
    let branch: Promise<unknown> = Promise.resolve();
    await assertFails(() => Promise.all([(branch = failed.raised.then(() => write("branch"))), failure()]), /no stock/);
    failed.raise();
    await assert.rejects(branch, (error: Error) => /has ended/.test(`${error} ${error.cause}`));
    assert.deepEqual(await committed(), []);
  });
  await database.close();

  await test(`${name}: a pool on serializable sells a seat once, and the loser uses no attempt`, async (t) => {
    const options = "-c default_transaction_isolation=serializable";
    const { database, statement } = await connect({ connectionString: server.url, options });
    t.after(() => database.close());
    await assertSoldOnce(database, statement);
  });
}

async function assertSoldOnce<Db>(database: Database<Db>, run: (db: Db, text: string) => PromiseLike<unknown>) {
  const { deliver } = bench(database);
  const sell: Handler = ({ db }) => run(db as Db, "insert into note select 'seat' where not exists (table note)");
  assert.match((await deliver(sell, sell)).body.runs_alone, /isolation level is serializable/);
  const loser = await deliver(async (tx) => {
    await run(tx.db as Db, "select count(*)::int from note");
    assert.equal((await deliver(sell)).status, 200);
    await sell(tx);
  });
  assert.deepEqual([loser.status, loser.headers["mesh-conflict"]], [429, "true"], loser.body);
  assert.equal((await deliver(sell)).status, 200);
  assert.deepEqual(await committed(), ["seat"]);
}

await test("Prisma's own isolation level is kept", async (t) => {
  const adapter = new PrismaPg({ connectionString: server.url });
  const database = prisma(new PrismaClient({ adapter, transactionOptions: { isolationLevel: "Serializable" } }));
  t.after(() => database.close());
  await database.inspect?.(async () => undefined);
  await assertSoldOnce(database, (db, text) => db.$executeRawUnsafe(text));
});

await test("Prisma's models keep their batches, and a stranger's query of the same tick does not join", async (t) => {
  const client = new PrismaClient({ adapter: new PrismaPg({ connectionString: server.url }) });
  const database = prisma(client);
  t.after(() => database.close());
  await database.inspect?.(async () => undefined);
  const { deliver, assertFails } = bench(database);
  const add = (key: string) => client.probeRow.create({ data: { kind: "row", key, note: "" } });
  const keys = async () => (await direct.query("delete from probe_row returning key")).rows.map(({ key }) => key);

  const ordinary = async () => {
    const [{ id }] = await client.$transaction([add("a"), add("b")]);
    await client.probeRow.upsert({ where: { id }, update: { note: "x" }, create: { kind: "", key: "", note: "" } });
    await client.probeRow.findUniqueOrThrow({ where: { id } });
    await client.probeRow.deleteMany({ where: { note: { not: "x" } } });
  };
  assert.equal((await deliver(ordinary, ordinary)).body.handler_ms.length, 2);
  assert.deepEqual(await keys(), ["a", "a"]);

  for (const isHandlerFirst of [true, false]) {
    const [entered, tick] = [signal(), signal()];
    const addTwo = (key: string) => tick.raised.then(() => client.$transaction([add(key), add(key)]));
    const early = isHandlerFirst ? undefined : addTwo("stranger");
    const failing = assertFails(() => (entered.raise(), addTwo("handler").then(failure)), /no stock/);
    await entered.raised;
    const stranger = early ?? addTwo("stranger");
    tick.raise();
    await Promise.all([failing, stranger]);
    assert.deepEqual(await keys(), ["stranger", "stranger"]);
  }
});

await test("a Prisma client on another driver cannot join, so it refuses a handler's write", async (t) => {
  const adapter = Object.assign(new PrismaPg({ connectionString: server.url }), { adapterName: "another" });
  const client = new PrismaClient({ adapter });
  t.after(() => client.$disconnect());
  const { deliver, assertFails } = bench(prisma(client));
  await assertFails(() => client.probeRow.deleteMany(), /cannot join.*`tx.db`/);
  await assertFails(() => client.$transaction((db) => db.$executeRawUnsafe(insert("own"))), /cannot join.*`tx.db`/);
  const { status } = await deliver(async ({ db }) => {
    await Promise.all([client.probeRow.count(), client.$queryRaw`select 1`]);
    await outsideTransaction(() => client.$executeRawUnsafe(insert("audit")));
    await (db as PrismaClient).$executeRawUnsafe(insert("handler"));
  });
  assert.deepEqual([status, await committed()], [200, ["audit", "handler"]]);
});

await test("TypeORM's own isolation level is kept", async (t) => {
  const options = { type: "postgres", url: server.url, isolationLevel: "SERIALIZABLE" } as const;
  const database = typeorm(await new DataSource(options).initialize());
  t.after(() => database.close());
  await assertSoldOnce(database, (db, text) => db.query(text));
});

await test("TypeORM's repositories and subscribers join, and hear of the commit only when it has happened", async (t) => {
  const Row = new EntitySchema<{ id: string; key: string }>({
    name: "probe_row",
    columns: { id: { type: "bigint", primary: true, generated: true }, key: { type: "text" } },
  });
  const replication = { master: { url: server.url }, slaves: [{ url: server.url }] };
  const source = await new DataSource({ type: "postgres", replication, entities: [Row] }).initialize();
  const database = typeorm(source);
  t.after(() => database.close());
  const { service, deliver, assertFails } = bench(database);
  const rows = source.getRepository(Row);
  const keys = async () => (await direct.query("delete from probe_row returning key")).rows.map(({ key }) => key);
  const save = async () => {
    const { id } = await rows.save({ key: "saved" }, { data: { by: "repository" } });
    await rows.findOneByOrFail({ id });
  };
  source.subscribers.push({ afterInsert: ({ manager }) => manager.query(insert("inserted")) });
  assert.equal((await deliver(save, save)).body.handler_ms.length, 2);
  assert.deepEqual([...(await keys()), ...(await committed())], ["saved", "saved", "inserted", "inserted"]);

  const heard: string[] = [];
  const hooks: EntitySubscriberInterface = {
    beforeTransactionCommit: ({ manager }) => manager.query(insert("last")),
    async afterTransactionCommit({ manager, queryRunner }) {
      heard.push(`${queryRunner.data.by ?? "handler"} committed ${await manager.count(Row)}`);
    },
    afterTransactionRollback: ({ queryRunner }) => void heard.push(`${queryRunner.data.by ?? "handler"} rolled back`),
  };
  source.subscribers.push(hooks);
  await assertFails(() => save().then(failure), /no stock/);
  assert.deepEqual(heard.splice(0), ["repository rolled back", "handler rolled back"]);
  assert.deepEqual([await keys(), await committed()], [[], []]);
  assert.match((await deliver(save, save)).body.runs_alone, /an entity subscriber has `beforeTransactionCommit`/);
  assert.equal((await deliver(save)).status, 200);
  assert.deepEqual(heard, ["repository committed 1", "handler committed 1"]);
  assert.deepEqual([...(await keys()), ...(await committed())], ["saved", "inserted", "last", "last"]);

  const unbegun = service.publisher("import", [Done]).within(source.manager, (tx) => tx.publish(Done, { id: "alone" }));
  await assert.rejects(unbegun, /cannot be committed/);
  assert.deepEqual(await committed(), []);
});

await test("callbacks of node-postgres stay in the handler, and a cursor or a kept connection is refused", async (t) => {
  const pool = new pg.Pool({ connectionString: server.url });
  t.after(() => pool.end());
  const { assertFails } = bench(ORMS.pg(pool).database);
  const chain = (done: (error: unknown) => void) =>
    pool.connect((_, client, release) =>
      client?.query(insert("first"), () => (release(), pool.query(insert("second"), done))),
    );
  await assertFails(() => new Promise(chain).then(failure), /no stock/);
  await assertFails(async () => (await pool.connect()).query(new Cursor("select 1")), /a cursor.*`tx.db`/);
  startClock();
  await assertFails(async () => (await pool.connect()).query(insert("kept")), /not released.*`tx.db`/);
  assert.deepEqual(await committed(), []);
});

await direct.end();
await server.stop();
