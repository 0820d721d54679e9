// Load never changes what a handler does: seeded handlers run alone and in forced batches, and must leave the same.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { mock, test, type TestContext } from "node:test";

import pg from "pg";
import { z } from "zod";

import { Sharing } from "../src/batch/sharing.ts";
import type { Emitter } from "../src/effects.ts";
import * as sagamesh from "../src/index.ts";
import { event } from "../src/index.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { clearOrphans, HARMLESS, leaveOrphan, note, Noted, TABLES, TRIGGERS } from "./habits.ts";
import { TROUBLESOME, UNSHAREABLE, type Habit, type Scene } from "./habits.ts";
import { posted, random, send } from "./harness.ts";
import { ORMS, type Orm } from "./orms.ts";
import { startServer } from "./server.ts";

const MEMBERS = 4;
const ATTEMPTS = 2;
/** The member that gets a troublesome habit. Others come before and after it. */
const TROUBLED = 1;

const Asked = event("desk.asked", z.object({ id: z.string(), index: z.int(), tags: z.any() }), { key: "id" });
type Body = z.output<typeof Asked.schema>;
type Kind = "subscriber" | "step" | "request";

// Requests wait until all the members have come.
mock.method(Sharing.prototype, "start", (ready: number) => (ready === MEMBERS ? ready : 0));
mock.method(Sharing.prototype, "overdueAt", (now: number) => now + 60_000);

const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query(TABLES);

const user = new AsyncLocalStorage<number>();
const ofMiddleware = new AsyncLocalStorage<{ user?: number }>();
let lastLock = 0;

interface Plan {
  readonly orm: Orm<unknown>;
  readonly kind: Kind;
  /** The habits of each member. */
  readonly habits: Habit[][];
  /** Whether each HTTP request gets a store that handlers write to. */
  readonly hasMiddleware?: boolean;
  /** The application's hooks note their calls here. */
  readonly hookCalls?: string[];
}

function seededHabits(seed: number, trouble?: Habit): Habit[][] {
  const below = random(seed);
  const harmless = Object.values(HARMLESS);
  const draw = () => Array.from({ length: 3 }, () => harmless[below(harmless.length)] as Habit);
  return Array.from({ length: MEMBERS }, (_, index) => (trouble && index === TROUBLED ? [...draw(), trouble] : draw()));
}

function declare({ orm, habits }: Plan, batch: number, blocker: Pick<Scene, "lock" | "othersDone">) {
  const logged: string[] = [];
  const service = sagamesh.service("shop", { db: orm.database, batch, log: (message) => logged.push(message) });
  const handle = async (tx: Scene["tx"] & { envelope?: { attempt: number } }, { id, index, tags }: Body) => {
    const store = ofMiddleware.getStore() ?? {};
    const found = `users ${user.getStore()} and ${store.user}, ${tags.push("seen")} tag`;
    user.enterWith(index);
    store.user = index;
    const scene = { orm, tx, id, index, attempt: tx.envelope?.attempt ?? 1, ...blocker };
    await note(scene, `concat('${found}, tenant ', current_setting('app.tenant', true))`);
    for (const habit of habits[index] ?? []) await habit(scene);
    return { index, found };
  };
  const publishes = [Noted];
  service.subscriber("subscriber", Asked, { publishes, timeout: "1h" }, handle);
  service.operation("POST /work", Asked.schema, { publishes, batch }, handle);
  const saga = service.saga("work", z.object({ found: z.string().optional() }));
  saga.onWithTx(Asked, { name: "step", publishes }, async (state, tx, body) => {
    state.found = (await handle(tx, body)).found;
  });
  return { service, logged };
}

/** Sends the members as clients or the sidecar would, and gives the answers that each gets. */
function sendAll(
  { kind, hasMiddleware }: Plan,
  { service }: ReturnType<typeof declare>,
  bodies: Body[],
  batch: number,
) {
  const post = (path: string, body: unknown, headers = {}) => {
    const serve = () => send(service, `POST ${path}`, body, headers);
    return hasMiddleware ? ofMiddleware.run({}, serve) : serve();
  };
  if (kind === "request") return bodies.map((body) => post("/work", body, { "idempotency-key": body.id }));

  const part = (service.registry.subscribers.get(kind) ?? service.registry.steps.get(kind)) as Emitter;
  const deliver = (list: Body[], attempt: number) => {
    const attributes = ({ id }: Body) => ({ id, subject: id, correlationid: id, attempt });
    const events = list.map((body) => withTicket(part, posted("desk.asked.v1", body, attributes(body)) as never));
    return post(`/mesh/subscribers/${kind}`, events);
  };
  const listed = batch > 1 ? deliver(bodies, 1) : undefined;
  return bodies.map(async (body) => {
    const ofList = await listed;
    if (ofList) assert.equal(ofList.status, 200, "a list decides no failure");
    if (body.index < ofList?.body.handler_ms.length) return [200];
    const attempts: number[] = [];
    do {
      const { status, headers } = await deliver([body], attempts.length + 1);
      if (!headers["mesh-conflict"]) attempts.push(status);
    } while ((attempts.at(-1) ?? 500) === 500 && attempts.length < ATTEMPTS);
    return attempts;
  });
}

async function stored(ids: string[]) {
  const text = `
    select array(select what from note where id = member order by place) as rows,
           array(select concat(convert_from(payload, 'UTF8')::json ->> 'what', substring(headers from 'ctxregion","\\w+'))
                 from mesh.outbox where partition_key = member order by seq) as events,
           (select state from mesh.saga_state where key = member)
    from unnest($1::text[]) as member`;
  return (await direct.query(text, [ids])).rows;
}

const SHARED = "select from note where id = any ($1) group by xmin::text having count(distinct id) > 1";

async function play(plan: Plan, batch: number) {
  const ids = plan.habits.map(() => randomUUID());
  const lock = ++lastLock;
  const holder = await direct.connect();
  await holder.query(`begin; select pg_advisory_xact_lock(${lock})`);
  let finishOthers = () => {};
  const othersDone = new Promise<void>((resolve) => (finishOthers = resolve));
  const declared = declare(plan, batch, { lock, othersDone });
  const bodies = ids.map((id, index) => ({ id, index, tags: [] }));
  const answering: Promise<unknown>[] = sendAll(plan, declared, bodies, batch);
  await Promise.allSettled(answering.toSpliced(TROUBLED, 1));
  finishOthers();
  await holder.query("commit").finally(() => holder.release());

  const answers = await Promise.all(answering);
  const hookCalls = plan.hookCalls?.splice(0).sort();
  const shared = await direct.query(SHARED, [ids]);
  return {
    left: {
      answers,
      stored: await stored(ids),
      logged: declared.logged.filter((line) => !line.includes("runs alone")),
      hookCalls,
    },
    hasShared: shared.rowCount !== 0,
    staysAlone: declared.logged.some((line) => line.includes("runs alone")),
  };
}

/** Returns the run in which the members came together. */
async function assertSame(plan: Plan) {
  const alone = await play(plan, 1);
  const together = await play(plan, MEMBERS);
  assert.ok(alone.left.stored[0].rows.length > 0 && !alone.hasShared, "the first member succeeds alone");
  assert.deepEqual(together.left, alone.left);
  return together;
}

/** A stall can end any batch, before or after it has shown a lasting reason. So the plan is repeated. */
async function assertSameUntil(t: TestContext, seen: "hasShared" | "staysAlone", plan: Plan) {
  for (;;) {
    const together = await assertSame(plan);
    assert.ok(!together[seen === "hasShared" ? "staysAlone" : "hasShared"]);
    if (together[seen] || t.signal.aborted) return together.left;
  }
}

type Method = (...args: unknown[]) => Promise<unknown>;

/** Returns the function that restores the method. */
function wrap(object: object, name: string, wrapper: (original: Method) => unknown): () => void {
  const original: Method = Reflect.get(object, name);
  Reflect.set(object, name, wrapper(original.bind(object)));
  return () => Reflect.set(object, name, original);
}

/** Each adds a hook, and returns the function that removes it. */
const HOOKS: Record<string, (orm: Orm<unknown>, pool: pg.Pool, calls: string[]) => () => void> = {
  "begin, commit and rollback": (orm, _, calls) =>
    wrap(...orm.transactionMethod, (transaction) => async (work: Method, options: unknown) => {
      const withTenant = async (db: unknown) => {
        calls.push("begin");
        await orm.statement(db, "set local app.tenant = '2'");
        return work(db);
      };
      const ending = transaction(withTenant, options);
      calls.push(await ending.then(() => "commit").catch(() => "rollback"));
      return ending;
    }),
  "the pool's connect": (_, pool, calls) =>
    wrap(pool, "connect", (connect) => () => {
      calls.push("connect");
      return connect();
    }),
  "the pool's events"(_, pool, calls) {
    const listener = (client: pg.PoolClient) => calls.push(`acquire ${typeof client}`);
    pool.on("acquire", listener);
    return () => pool.off("acquire", listener);
  },
};

type Connect = (typeof ORMS)[keyof typeof ORMS];

/** A pool that sets the tenant and the isolation level of each new connection. */
async function open(t: TestContext, connect: Connect, level = "read committed") {
  const pool = new pg.Pool({ connectionString: server.url });
  const settings = `set app.tenant = '1'; set default_transaction_isolation = '${level}'`;
  pool.on("connect", (client) => void client.query(settings));
  t.after(() => pool.end());
  return { pool, orm: await connect(pool) };
}

function eachAdapter(title: string, check: (t: TestContext, connect: Connect) => Promise<unknown>) {
  return test(title, { concurrency: true, timeout: 300_000 }, async (t) => {
    const checkOne = (name: string, connect: Connect) => t.test(name, async (t) => void (await check(t, connect)));
    await Promise.all(Object.entries(ORMS).map(([name, connect]) => checkOne(name, connect)));
  });
}

await eachAdapter("handlers leave the same alone and in a batch", async (t, connect) => {
  const { pool, orm } = await open(t, connect);
  let seed = 0;
  for (const kind of ["subscriber", "step", "request"] as const) {
    await t.test(`${kind}s with harmless habits share transactions`, async () => {
      for (let round = 0; round < 3; round++) {
        const { stored } = await assertSameUntil(t, "hasShared", { orm, kind, habits: seededHabits(++seed) });
        for (const { rows } of stored) assert.match(rows[0], /tenant 1$/);
      }
    });
  }
  // What a request makes of trouble is the same on every ORM.
  const kinds: Kind[] = connect === ORMS.pg ? ["subscriber", "request"] : ["subscriber"];
  for (const kind of kinds) {
    for (const [name, trouble] of Object.entries(TROUBLESOME)) {
      await t.test(`a ${kind} ${name}, with the seed ${++seed}`, async () => {
        await assertSame({ orm, kind, habits: seededHabits(seed, trouble) });
      });
    }
    for (const [name, habit] of Object.entries(UNSHAREABLE)) {
      await t.test(`a ${kind} ${name}, with the seed ${++seed}`, async () => {
        await assertSameUntil(t, "staysAlone", { orm, kind, habits: seededHabits(seed, habit) });
      });
    }
    await t.test(`a ${kind} violates a deferred key`, async () => {
      const { left } = await assertSame({ orm, kind, habits: [[], [leaveOrphan], [clearOrphans], []] });
      assert.deepEqual(left.stored[TROUBLED].rows, []);
    });
    for (const [name, addHook] of Object.entries(HOOKS)) {
      await t.test(`${kind}s with a hook on ${name}`, async (t) => {
        const hookCalls: string[] = [];
        t.after(addHook(orm, pool, hookCalls));
        await assertSame({ orm, kind, hookCalls, habits: [[], [TROUBLESOME.rejects as Habit], [], []] });
      });
    }
  }
  await t.test("subscribers behind middleware that keeps a store", async () => {
    await assertSame({ orm, kind: "subscriber", habits: [[], [], [], []], hasMiddleware: true });
  });
});

for (const [name, trigger] of Object.entries(TRIGGERS)) {
  await direct.query(trigger);
  await eachAdapter(`a trigger that ${name} ends batches`, async (t, connect) => {
    const { orm } = await open(t, connect);
    for (const kind of ["subscriber", "step", "request"] as const) {
      await assertSameUntil(t, "staysAlone", { orm, kind, habits: seededHabits(1) });
    }
  });
  await direct.query("drop function hook cascade");
}

for (const level of ["read uncommitted", "read committed", "repeatable read", "serializable"]) {
  await eachAdapter(`handlers run at ${level}, alone and in a list`, async (t, connect) => {
    const { orm } = await open(t, connect, level);
    const habits = Array(MEMBERS).fill([(scene: Scene) => note(scene, "current_setting('transaction_isolation')")]);
    const seen = level.startsWith("read") ? "hasShared" : "staysAlone";
    const { stored } = await assertSameUntil(t, seen, { orm, kind: "subscriber", habits });
    for (const { rows } of stored) assert.equal(rows[1], level);
  });
}

await direct.end();
await server.stop();
