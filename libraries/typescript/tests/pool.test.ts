// The application's own pool or client inside a handler, and the isolation level that the application has chosen.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { setImmediate as tick } from "node:timers/promises";

import { PrismaPg } from "@prisma/adapter-pg";
import pg from "pg";
import Cursor from "pg-cursor";
import { DataSource, EntitySchema, type EntityManager, type EntitySubscriberInterface } from "typeorm";
import * as transactional from "typeorm-transactional";
import { z } from "zod";

import { prisma } from "../src/adapters/prisma.ts";
import { typeorm } from "../src/adapters/typeorm.ts";
import * as sagamesh from "../src/index.ts";
import { event, outsideTransaction, type Database, type Delivery, type JoinOptions } from "../src/index.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send, stopClock } from "./harness.ts";
import { ALL_ORMS, HAS_PRISMA_8, ORMS } from "./orms.ts";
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
                    create table probe_row (id bigserial primary key, kind text, key text, note text);
                    create table account (cents int);
                    create function add_note(name text) returns int language sql as 'insert into note values (name) returning 1'`);

/** A service whose subscriber runs the handler that each delivery brings along. */
function bench<Db>(database: Database<Db>, options: JoinOptions = {}) {
  const service = sagamesh.service("shop", { db: database as Database<unknown>, log: () => undefined });
  const handlers = new Map<string, Handler>();
  service.subscriber("work", Asked, { ...options, publishes: [Done] }, (tx, { id }) => handlers.get(id)?.(tx));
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
  const assertSucceeds = async (handler: Handler) => {
    const { status, body } = await deliver(handler);
    assert.equal(status, 200, body);
  };
  return { service, deliver, assertFails, assertSucceeds };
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

const JOINED = { joinPool: true };
const WAYS_OUT = /the handler work uses .*`tx.db`.*`joinPool: true`.*`outsideTransaction`/s;

/** Starts each task from the end of the one before, and so in its asynchronous context, as p-queue does. */
function sharedQueue() {
  const tasks: (() => Promise<void>)[] = [];
  const run = async () => {
    for (; tasks[0]; tasks.shift()) await tasks[0]();
  };
  return (task: () => Promise<unknown>) =>
    new Promise((resolve, reject) => {
      if (tasks.push(() => task().then(resolve, reject)) === 1) void run();
    });
}

for (const [name, connect] of Object.entries(ALL_ORMS)) {
  const { database, client, statement, savepoint, own } = await connect({ connectionString: server.url, max: 1 });
  const unjoined = bench(database);
  const { service, deliver, assertFails, assertSucceeds } = bench(database, JOINED);
  const run = async (text: string, db = client) => statement(db, text);
  const write = (name: string, db = client) => run(insert(name), db);
  /** Fails with a division by zero unless the condition holds. */
  const check = (condition: string, db = client) => run(`select 1 / (${condition})::int`, db);
  const undo = (work: (db: unknown) => Promise<unknown>) => assert.rejects(own((db) => work(db).then(failure)), /no stock/);

  await test(`${name}: by default, the pool fails in a handler and names the ways out`, async () => {
    for (const use of [() => write("single"), () => run("select 1"), () => own((db) => write("block", db))]) {
      await unjoined.assertFails(use, WAYS_OUT);
    }
    assert.deepEqual(await committed(), []);
  });

  await test(`${name}: a route's write in a handler's context fails while that runs, and works after its end`, async () => {
    const queue = sharedQueue();
    const [entered, queued, ended] = [signal(), signal(), signal()];
    const failing = unjoined.assertFails(async () => {
      await queue(() => (entered.raise(), queued.raised));
      await during;
      await failure();
    }, /no stock/);
    await entered.raised;
    const during = assert.rejects(queue(() => write("during")), (error: Error) => WAYS_OUT.test(`${error} ${error.cause}`));
    const after = queue(() => ended.raised.then(() => write("after")));
    queued.raise();
    await failing;
    ended.raise();
    await after;
    assert.deepEqual(await committed(), ["after"]);
  });

  await test(`${name}: outsideTransaction works while handlers hold the whole pool, and outlives a failure`, async () => {
    const saga = unjoined.service.saga("order", z.object({}));
    const audit = () => own(async (db) => (await write("outer", db), outsideTransaction(() => write("inner"))));
    const handler = async () => {
      await outsideTransaction(audit);
      await outsideTransaction(() => saga.read("none"));
      await failure();
    };
    await Promise.all([unjoined.assertFails(handler, /no stock/), assertFails(handler, /no stock/)]);
    assert.deepEqual(await committed(), ["inner", "inner", "outer", "outer"]);
  });

  await test(`${name}: a joined pool commits with its handler, which is never batched`, async () => {
    const restock: Handler = async ({ db }) => {
      await write("single");
      await own((inner) => write("block", inner));
      await check("select count(*) = 2 from note", db);
    };
    await assertFails(async (tx) => (await restock(tx), failure()), /no stock/);
    assert.deepEqual((await deliver(restock, restock)).body, { handler_ms: [], runs_alone: "it has the option `joinPool`" });
    assert.deepEqual(await committed(), []);
    await assertSucceeds(restock);
    assert.deepEqual(await committed(), ["block", "single"]);
  });

  await test(`${name}: a joined transaction rolls back by itself, and a caught error leaves the handler usable`, async () => {
    const publisher = service.publisher("import", [Done]);
    await assertSucceeds(async (tx) => {
      await undo(async (db) => {
        await run("select add_note('function')", db);
        tx.publish(Done, { id: "undone" });
      });
      await assert.rejects(check("false"));
      await assert.rejects(own((db) => write("failed", db).then(() => check("false", db))));
      const swallowed = own((db) => write("swallowed", db).then(() => check("false", db).catch(Boolean)));
      // Only Prisma 8 reports a commit that PostgreSQL has answered with a rollback.
      await (name === "prisma8" ? assert.rejects(swallowed) : swallowed);
      await own(async (db) => {
        await savepoint(db, (inner) => write("undone", inner).then(failure)).catch(Boolean);
        await publisher.within(db, ({ publish }) => publish(Done, { id: "publisher" }));
      }, "read committed");
      await write("kept");
      tx.publish(Done, { id: "handler" });
    });
    assert.deepEqual(await committed(), ["event handler", "event publisher", "kept"]);
    await assertFails(() => own((db) => write("strict", db), "serializable"), /from read committed to serializable/);
    await assertFails(() => run(`begin; ${insert("text")}; commit`), /a query of their own/);
    await assertSucceeds(async () => {
      await own(async (db) => (await run("set transaction read only", db), check("current_setting('transaction_read_only')::bool", db)));
      await write("writable");
    });
    assert.deepEqual(await committed(), ["writable"]);
  });

  await test(`${name}: a joined transaction's local settings end with it`, async (t) => {
    // These would keep the other tests' handlers out of batches.
    await direct.query(`
      create table invoice (tenant text);
      create policy own on invoice using (tenant = current_setting('app.tenant', true));
      create function bypass() returns text return set_config('app.bypass', 'on', true);
      create function set_app(name text, value text) returns text return set_config('app.' || name, value, true)`);
    t.after(() => direct.query("drop table invoice; drop function bypass, set_app"));
    const is = (name: string, value: string) => `coalesce(current_setting('${name}', true), '') = '${value}'`;
    await assertSucceeds(async ({ db }) => {
      await run("select set_config('app.tenant', 'acme', true)", db);
      await own(async (inner) => {
        await run("select bypass(), set_app('tenant', 'globex')", inner);
        await run("set local search_path = pg_catalog", inner);
        await run("SET LOCAL TIME ZONE 'Asia/Tokyo'", inner);
        await own((nested) => run("set local app.level = 'nested'", nested));
        await check(`${is("app.level", "")} and ${is("app.tenant", "globex")} and current_schema = 'pg_catalog'`, inner);
      });
      await run("select set_config('app.single', 'on', true)");
      await check(`${is("app.tenant", "acme")} and ${is("app.bypass", "")} and ${is("app.single", "")}`, db);
      await check(`current_schema = 'public' and not ${is("timezone", "Asia/Tokyo")}`, db);
      await run("set app.tenant = 'session'");
      await check(is("app.tenant", "session"));
      await run("reset app.tenant");
    });
  });

  await test(`${name}: nested joined transactions nest, and concurrent ones take turns`, async () => {
    await direct.query("delete from account; insert into account values (100)");
    const debit = () =>
      own(async (db) => {
        await check("select cents >= 60 from account for update", db);
        await tick();
        await run("update account set cents = cents - 60", db);
      });
    await assertSucceeds(async (tx) => {
      await Promise.allSettled([debit(), debit(), tick().then(debit)]);
      await own(async (outer) => {
        await undo(async () => (await write("inner"), await write("outer", outer), write("handler", tx.db)));
        await Promise.all([own((db) => write("nested", db)), undo((db) => write("sibling", db))]);
      });
      await undo(() => own((db) => write("nested in undone", db)));

      const [begun, queued] = [signal(), signal()];
      const beside = async () => {
        await begun.raised;
        tx.publish(Done, { id: "beside" });
        const writes = [write("pool beside"), write("db beside", tx.db), own((db) => write("block beside", db))];
        await tick().then(queued.raise);
        await Promise.all(writes);
      };
      const undone = async (db: unknown) => (await write("undone", db).then(begun.raise), await queued.raised, run("select 1", db));
      await Promise.all([undo(undone), beside()]);
    });
    assert.deepEqual((await direct.query("table account")).rows, [{ cents: 40 }]);
    assert.deepEqual(await committed(), ["block beside", "db beside", "event beside", "nested", "pool beside"]);
  });

  await test(`${name}: background work is not cut in two, and works normally after the handler's end`, async () => {
    const tasks: Promise<unknown>[] = [];
    const ended = signal();
    await assertSucceeds(async () => {
      const begun = signal();
      const straddle = async (db: unknown) => {
        await write("first", db).then(begun.raise);
        await run("select 1 from pg_sleep(0.05)", db);
        await write("second");
      };
      tasks.push(own(straddle), ended.raised.then(() => write("later")));
      await begun.raised;
    });
    assert.deepEqual(await committed(), ["first", "second"]);
    await assertFails(async () => {
      const begun = signal();
      tasks.push(assert.rejects(own(() => (begun.raise(), ended.raised.then(() => write("cut"))))));
      tasks.push(ended.raised.then(() => write("after failure")));
      await begun.raised.then(failure);
    }, /no stock/);
    ended.raise();
    await Promise.all(tasks);
    assert.deepEqual(await committed(), ["after failure", "later"]);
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

await test("Prisma's models join, and a stranger's query of the same tick does not join", async (t) => {
  const client = new PrismaClient({ adapter: new PrismaPg({ connectionString: server.url }) });
  const database = prisma(client);
  t.after(() => database.close());
  await database.inspect?.(async () => undefined);
  const { assertSucceeds, assertFails } = bench(database, JOINED);
  const add = (key: string) => client.probeRow.create({ data: { kind: "row", key, note: "" } });
  const keys = async () => (await direct.query("delete from probe_row returning key")).rows.map(({ key }) => key);

  const ordinary = async () => {
    const [{ id }] = await client.$transaction([add("a"), add("b")]);
    await client.probeRow.upsert({ where: { id }, update: { note: "x" }, create: { kind: "", key: "", note: "" } });
    await client.probeRow.findUniqueOrThrow({ where: { id } });
    await client.probeRow.deleteMany({ where: { note: { not: "x" } } });
  };
  await bench(database).assertFails(() => client.probeRow.findUnique({ where: { id: 1 } }), WAYS_OUT);
  await assertSucceeds(ordinary);
  assert.deepEqual(await keys(), ["a"]);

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

if (HAS_PRISMA_8) {
  const { default: postgres } = await import("@prisma/orm-postgres/runtime");
  const { contract } = await import("./prisma8.ts");

  await test("the models of Prisma 8 work on the pool that it makes, from the first statement on", async (t) => {
    const client = postgres({ contract, url: server.url, transactionOptions: { timeout: 1 } });
    const database = prisma(client);
    t.after(() => database.close());
    const add = (db: unknown, key: string) => (db as typeof client).orm.public.ProbeRow.create({ key, note: "" });
    const { deliver, assertSucceeds, assertFails } = bench(database);

    await assertSucceeds(({ db }) => add(db, "first"));
    const batch = await deliver(({ db }) => add(db, "second"), ({ db }) => add(db, "third"));
    assert.equal(batch.body.handler_ms.length, 2);
    await assertFails(() => add(client, "refused"), WAYS_OUT);
    await bench(database, JOINED).assertFails(() => add(client, "undone").then(failure), /no stock/);
    await bench(database, JOINED).assertSucceeds(() => add(client, "joined"));
    const { rows } = await direct.query("delete from probe_row returning key");
    assert.deepEqual(rows.map(({ key }) => key), ["first", "second", "third", "joined"]);
  });

  await test("Prisma 8 keeps its isolation level, and refuses a single connection", async (t) => {
    const database = prisma(postgres({ contract, url: server.url, transactionOptions: { isolationLevel: "Serializable" } }));
    const single = new pg.Client(server.url);
    t.after(() => Promise.all([database.close(), single.end()]));
    const [row] = await database.transaction((db) => database.query(db, "show transaction_isolation", []), 60_000);
    assert.deepEqual(row, { transaction_isolation: "serializable" });
    const onOne = prisma(postgres({ contract, pg: single }));
    await assert.rejects(onOne.transaction(failure, 60_000), /a URL or a pg.Pool/);
  });
}

await test("a Prisma client on another driver fails in a handler too, and cannot join", async (t) => {
  const adapter = Object.assign(new PrismaPg({ connectionString: server.url }), { adapterName: "another" });
  const client = new PrismaClient({ adapter });
  t.after(() => client.$disconnect());
  const { deliver, assertFails } = bench(prisma(client));
  await assertFails(() => client.probeRow.count(), WAYS_OUT);
  await assertFails(() => client.$transaction((db) => db.$executeRawUnsafe(insert("own"))), WAYS_OUT);
  await bench(prisma(client), JOINED).assertFails(() => undefined, /`joinPool`, but its adapter hides the connection/);
  const { status } = await deliver(async ({ db }) => {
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
  const { service, assertSucceeds, assertFails } = bench(database, JOINED);
  const rows = source.getRepository(Row);
  const keys = async () => (await direct.query("delete from probe_row returning key")).rows.map(({ key }) => key);
  const save = async () => {
    const { id } = await rows.save({ key: "saved" }, { data: { by: "repository" } });
    await rows.findOneByOrFail({ id });
  };
  await bench(database).assertFails(() => rows.count(), WAYS_OUT);
  // The subscriber uses the pool from inside the transaction of `save`.
  source.subscribers.push({ afterInsert: () => source.query(insert("inserted")) });
  await assertSucceeds(async () => {
    await Promise.all([save(), save()]);
    const runner = source.createQueryRunner();
    await runner.connect();
    await runner.startTransaction();
    await save();
    await runner.rollbackTransaction();
    await runner.release();
  });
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
  assert.match((await bench(database).deliver(Boolean, Boolean)).body.runs_alone, /an entity subscriber has `beforeTransactionCommit`/);
  await assertSucceeds(({ db }) => (db as EntityManager).transaction(() => save().then(failure)).catch(Boolean));
  assert.deepEqual(heard.splice(0).slice(-2), ["repository rolled back", "handler committed 0"]);
  assert.deepEqual(await committed(), ["last"]);
  await assertSucceeds(save);
  assert.deepEqual(heard, ["repository committed 1", "handler committed 1"]);
  assert.deepEqual([...(await keys()), ...(await committed())], ["saved", "inserted", "last", "last"]);

  const unbegun = service.publisher("import", [Done]).within(source.manager, (tx) => tx.publish(Done, { id: "alone" }));
  await assert.rejects(unbegun, /cannot be committed/);
  assert.deepEqual(await committed(), []);
});

for (const storageDriver of [transactional.StorageDriver.ASYNC_LOCAL_STORAGE, transactional.StorageDriver.CLS_HOOKED]) {
  await test(`the hooks of typeorm-transactional on ${storageDriver} wait for the handler's end`, async (t) => {
    transactional.initializeTransactionalContext({ storageDriver });
    const source = transactional.addTransactionalDataSource(new DataSource({ type: "postgres", url: server.url }));
    const database = typeorm(source);
    t.after(() => (transactional.deleteDataSourceByName("default"), database.close()));
    const { assertSucceeds, assertFails } = bench(database, JOINED);
    const heard: string[] = [];
    const give = (name: string, rest?: () => Promise<unknown>) =>
      transactional.runInTransaction(
        async () => {
          transactional.runOnTransactionRollback(() => heard.push(`${name} rolled back`));
          await source.query(insert(name));
          transactional.runOnTransactionCommit(() => heard.push(`${name} committed`));
          await rest?.();
        },
        { propagation: transactional.Propagation.REQUIRES_NEW },
      );

    await assertFails(() => give("lost").then(() => tick()).then(failure), /no stock/);
    assert.deepEqual(heard.splice(0), ["lost rolled back"]);
    await assertSucceeds(async () => {
      await give("kept");
      await give("outer", () => give("inner").then(failure)).catch(Boolean);
      await tick();
      assert.deepEqual(heard.splice(0), ["outer rolled back"]);
    });
    assert.deepEqual([heard, await committed()], [["kept committed", "inner rolled back"], ["kept"]]);
  });
}

await test("a joined statement whose answer comes after the handler's failure fails too", async (t) => {
  const pool = new pg.Pool({ connectionString: server.url });
  t.after(() => pool.end());
  let branch: Promise<unknown> = Promise.resolve();
  await bench(ORMS.pg(pool).database, JOINED).assertFails(async ({ db }) => {
    const [{ connection }, releasing] = [db as pg.Client, signal()];
    const send = connection.query.bind(connection);
    t.mock.method(connection, "query", (text: string) => (text.startsWith("release") && releasing.raise(), send(text)));
    branch = assert.rejects(pool.query(insert("first")).then(() => pool.query(insert("second"))), /has ended/);
    await releasing.raised.then(failure);
  }, /no stock/);
  await branch;
  assert.deepEqual(await committed(), []);
});

await test("every kind of handler takes joinPool, and none takes it together with a batch", async (t) => {
  const { database, client, statement } = ORMS.pg({ connectionString: server.url });
  t.after(() => database.close());
  const service = sagamesh.service("shop", { db: database, batch: 8 });
  const write = async (name: string) => void (await statement(client, insert(name)));
  const outcome = () => write("outcome").then(() => "found");
  service.operation("POST /wait", z.undefined(), { ...JOINED, outcome }, async () => {
    await write("operation");
    return sagamesh.Reply.accepted().awaiting("key");
  });
  assert.equal((await send(service, "POST /wait", undefined, { prefer: "wait=60" })).body, "found");
  assert.deepEqual(await committed(), ["operation"]);

  service.subscriber("subscriber", Asked, JOINED, Boolean);
  service.saga("order", z.object({})).onWithTx(Asked, { ...JOINED, name: "step" }, Boolean);
  service.call("call", Asked, { ...JOINED, result: z.int() }, () => 1, Boolean);
  service.publisher("import", [Done], JOINED);
  const { subscribers, steps, publishers } = service.registry;
  assert.ok([...subscribers.values(), ...steps.values(), ...publishers].every(({ joinPool }) => joinPool));
  assert.deepEqual([subscribers.get("subscriber")?.options.batch, steps.get("step")?.batch], [1, 1]);
  assert.throws(() => service.subscriber("both", Asked, { ...JOINED, batch: 2 }, Boolean), /cannot be batched/);
  assert.throws(() => service.operation("POST /both", id, { ...JOINED, batch: 2 }, Boolean), /cannot be batched/);
});

await test("the connections of outsideTransaction get the pool's listeners, and close with it", async () => {
  const pool = new pg.Pool({ connectionString: server.url, max: 1 });
  const clients: pg.PoolClient[] = [];
  pool.on("connect", (client) => clients.push(client));
  await bench(ORMS.pg(pool).database).assertSucceeds(() => outsideTransaction(() => pool.query("select")));
  assert.equal(clients.length, 2);
  await Promise.all([...clients.map((client) => once(client, "end")), pool.end()]);
});

await test("callbacks of node-postgres stay in the handler, and a cursor or a kept connection is refused", async (t) => {
  const pool = new pg.Pool({ connectionString: server.url });
  t.after(() => pool.end());
  const { assertFails, assertSucceeds } = bench(ORMS.pg(pool).database, JOINED);
  const chain = (done: (error: unknown) => void) =>
    pool.connect((_, client, release) =>
      client?.query(insert("first"), () => (release(), pool.query(insert("second"), done))),
    );
  await assertFails(() => new Promise(chain).then(failure), /no stock/);
  await assertFails(async () => (await pool.connect()).query(new Cursor("select 1")), /a cursor.*`tx.db`/);
  await assertSucceeds(async (tx) => {
    const cursor = (tx.db as pg.ClientBase).query(new Cursor("select 1 as one"));
    assert.deepEqual(await cursor.read(2), [{ one: 1 }]);
    const client = await pool.connect();
    await Promise.all([client.query("begin"), client.query("select set_config($1, 'on', true)", ["app.named"]), client.query("commit")]);
    assert.deepEqual((await client.query("select current_setting('app.named') as value")).rows, [{ value: "" }]);
    await client.query("begin");
    await client.query(insert("never committed"));
    client.release();
  });
  startClock();
  await assertFails(async () => (await pool.connect()).query(insert("kept")), /idle: end its transaction and release it/);
  assert.deepEqual(await committed(), []);
});

await direct.end();
await server.stop();
