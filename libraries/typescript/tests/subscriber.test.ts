import assert from "node:assert/strict";
import { test } from "node:test";

import { z } from "zod";

import * as sagamesh from "../src/index.ts";
import { event, Reject, RetryAfter, type Effects } from "../src/index.ts";
import { posted, postgresError, recorded, send } from "./harness.ts";

const id = z.object({ id: z.string() });
const Asked = event("desk.asked", id, { key: "id" });
const Done = event("done", id.extend({ note: z.string().nullable(), count: z.int().default(1) }), { key: "id" });
const Kilos = event("weighed", id.extend({ kilos: z.int() }), { key: "id", revision: 3 });
const Grams = event("weighed", id.extend({ grams: z.int() }), { key: "id", major: 2 }).from(Kilos, {
  upcast: ({ id, kilos }) => ({ id, grams: kilos * 1000 }),
  downcast: ({ id, grams }) => ({ id, kilos: grams / 1000 }),
});
const [PATH, ASKED] = ["POST /mesh/subscribers/work", posted("desk.asked.v1", { id: "k" })];
const fail = (error: unknown) => () => {
  throw error;
};

await test("a delivery is a claim, the handler and an apply if it is new, and a commit", async () => {
  const { service, log } = recorded();
  service.subscriber("work", Asked, { publishes: [Done, Grams] }, (tx, { id }) => {
    log.push(`${id} for ${tx.context.tenant}`);
    if (id === "a") return tx.publish(Done, Object.assign({ id, note: null }, { secret: 1 }));
    tx.cancelScheduled(Done, id);
    tx.setContext("region", "eu");
    tx.schedule(Grams, { id, grams: 2000 }, "1.5m");
  });
  const events = [
    ["a", "t1"],
    ["b", "duplicate"],
    ["c", "t3"],
  ].map(([id, delivery]) => posted("desk.asked.v1", { id }, { delivery, ctxtenant: `${id}-inc` }));
  // The application has written this adapter, so a list has to come again one by one.
  const refusal = { handler_ms: [], runs_alone: "the library does not begin the adapter's transactions itself" };
  assert.deepEqual((await send(service, PATH, events)).body, refusal);
  for (const event of events) assert.equal((await send(service, PATH, event)).status, 200);
  const older = [{ type: "shop.weighed.v1", revision: 3, data: { id: "c", kilos: 2 } }];
  const scheduled = {
    type: "shop.weighed.v2",
    revision: 1,
    key: "c",
    key_field: "id",
    data: { id: "c", grams: 2000 },
    older,
    context: { region: "eu" },
  };
  const effects = [
    [{ do: "publish", type: "shop.done.v1", revision: 1, key: "a", key_field: "id", data: { id: "a", count: 1 } }],
    [
      { do: "cancel", event: "shop.done", key: "c" },
      { do: "schedule", ...scheduled, delay_ms: 90_000 },
    ],
  ];
  const [a, c] = effects.map((list) => ({ apply: { effects: [list] } }));
  assert.deepEqual(log, [
    ...[{ claim_all: ["t1"] }, "a for a-inc", a, "commit"],
    ...[{ claim_all: ["duplicate"] }, "commit"],
    ...[{ claim_all: ["t3"] }, "c for c-inc", c, "commit"],
  ]);
});

await test("a body is upcast, and a missing nullable field is null", async () => {
  const { service } = recorded();
  const seen: unknown[] = [];
  service.subscriber("weigh", Grams, {}, (_, body) => seen.push(body));
  service.subscriber("work", Done, {}, (_, body) => seen.push(body));
  await send(service, "POST /mesh/subscribers/weigh", posted("shop.weighed.v1", { id: "k", kilos: 3 }));
  await send(service, PATH, posted("shop.done.v1", { id: "k", later: true }));
  assert.deepEqual(seen, [
    { id: "k", grams: 3000 },
    { id: "k", note: null, count: 1 },
  ]);
  const { status, body } = await send(service, PATH, posted("shop.done.v1", {}));
  assert.equal(status, 422);
  assert.match(body, /^the body of shop.done.v1 does not fit its type: id: [^;]*undefined$/);
});

await test("an id is the UUIDv5 of the seed and the label", async () => {
  const { service, log } = recorded();
  service.subscriber("work", Asked, {}, ({ deriveId }) => log.push(deriveId("www.example.com")));
  await send(service, PATH, ASKED);
  // The example of RFC 9562, whose namespace is the harness's seed.
  assert.equal(log[1], "2ed6657d-e927-568b-95e1-2665a8aea6a2");
});

await test("each failure rolls back, with the status that the sidecar expects", async () => {
  const wrapped = new Error("Failed query, with the parameter Ada", {
    cause: postgresError("23514", "a check failed"),
  });
  const ofPrisma = {
    code: "P2010",
    meta: { driverAdapterError: { cause: { originalCode: "57P01", originalMessage: "terminated" } } },
  };
  const cases: [(tx: Effects<typeof Done>) => unknown, string | undefined, unknown, number, RegExp][] = [
    [fail(new Reject("no")), undefined, undefined, 422, /^no$/],
    [fail(new RetryAfter("1500ms")), undefined, undefined, 429, /asked to wait/],
    [fail(Object.assign(new Error("the gateway"), { code: "EPIPE" })), undefined, undefined, 500, /^the gateway$/],
    [fail(wrapped), undefined, undefined, 500, /^a check failed$/],
    [
      fail(Object.assign(new Error("Ada", { cause: new Error("closed") }), { params: [] })),
      undefined,
      undefined,
      500,
      /^closed$/,
    ],
    [fail(ofPrisma), undefined, undefined, 500, /^terminated$/],
    [fail(ofPrisma), "other", new Error("closed"), 503, /does not answer: terminated/],
    [fail(new Error("not queryable")), "other", new Error("closed"), 503, /does not answer: not queryable/],
    [
      (tx) => tx.publish(Done, { id: 7 as never, note: "" }),
      undefined,
      undefined,
      422,
      /the new shop.done.v1 does not fit its type: id:/,
    ],
    [(tx) => tx.publish(Done, { id: "a b", note: "" }), undefined, undefined, 422, /the key `id` must be/],
    [
      (tx) => tx.publish(Kilos as never, {} as never),
      undefined,
      undefined,
      422,
      /work published shop.weighed.v1: add it/,
    ],
    [() => 0, "apply", postgresError("25P02"), 500, /the handler caught a database error/],
    [() => 0, "apply", postgresError("22023", "too large"), 422, /^too large$/],
    [() => 0, "claim_all", postgresError("3F000"), 500, /meshctl sidecar SERVICE migrate/],
    [() => 0, "begin", new Error("ECONNREFUSED"), 503, /does not answer/],
  ];
  for (const [handle, failing, error, status, reason] of cases) {
    const { service, log, answers } = recorded();
    if (failing) answers[failing] = fail(error);
    service.subscriber("work", Asked, { publishes: [Done] }, handle);
    const response = await send(service, PATH, ASKED);
    assert.match(response.body, reason);
    assert.deepEqual([response.status, response.headers["retry-after"]], [status, { 429: "2", 503: "1" }[status]]);
    assert.ok(!log.includes("commit"));
  }
});

await test("on the application's adapter, a failed transaction is no outage, whatever its errors look like", async () => {
  for (const [error, status] of [
    [new Error("a unique violation"), 500],
    [postgresError("08P01"), 500],
    [postgresError("53100"), 503],
  ] as const) {
    const { service, answers } = recorded();
    answers.other = (text: string) => text.startsWith("rollback") || fail(new Error("the transaction is aborted"))();
    service.subscriber("work", Asked, {}, fail(error));
    assert.equal((await send(service, PATH, ASKED)).status, status, error.message);
  }
});

await test("a delivery that gets no connection in time is sent back, and does not run later", async () => {
  let free = (_: unknown): unknown => undefined;
  const { db, log } = recorded();
  const turn = new Promise((resolve) => (free = resolve));
  const queued: typeof db = { ...db, transaction: (work, timeout) => turn.then(() => db.transaction(work, timeout)) };
  const service = sagamesh.service("shop", { db: queued });
  service.subscriber("work", Asked, { timeout: "10ms" }, () => 0);
  assert.equal((await send(service, PATH, ASKED)).status, 429);
  free(undefined);
  await new Promise(setImmediate);
  assert.deepEqual(log, ["rollback"]);
});

await test("a record and a redo that cannot work are refused where they are declared", () => {
  const [{ service }, result, nothing] = [recorded(), z.int(), () => 0];
  assert.throws(() => service.call("a", Asked, { result }, nothing), /needs both the option `result` and a function/);
  assert.throws(() => service.call("b", Asked, {}, nothing, nothing), /needs both the option `result` and a function/);
  const publisher = service.publisher("import", [Done]).redo(Done, nothing);
  assert.throws(() => publisher.redo(Kilos as never, nothing), /which is not in its `publishes`/);
  assert.throws(() => publisher.redo(Done, nothing), /has a redo from done already/);
  assert.throws(() => publisher.redo(Done, undefined as never), /needs an event, and then a function/);
  const bare = sagamesh.service("shop");
  assert.throws(() => bare.call("c", Asked, { result }, nothing, nothing), /the call c needs a transaction/);
  assert.throws(() => bare.saga("s", z.object({})).onWithTx(Asked, {}, nothing), /saga s needs a transaction/);
});

await test("a rehearsal rolls back, and passes on its answer", async () => {
  const { service, log, answers } = recorded();
  answers.apply = () => ({ commit: false, answer: { events: [] } });
  service.subscriber("work", Asked, {}, () => 0);
  const { status, body } = await send(service, PATH, { ...ASKED, delivery: '{"rehearsal":null}' });
  assert.deepEqual([status, body, log.at(-1)], [200, { events: [] }, "rollback"]);
});

await test("publishing after the handler has returned is an error, and no silent loss", async () => {
  const { service } = recorded();
  let kept: Effects<typeof Done> | undefined;
  service.subscriber("work", Asked, { publishes: [Done] }, (tx) => void (kept = tx));
  await send(service, PATH, ASKED);
  assert.throws(() => kept?.publish(Done, { id: "k", note: "" }), /an `await` is missing/);
});

await test("a call and a cron schedule answer with their effects, without a transaction", async () => {
  const { service, log } = recorded();
  service.call("work", Asked, { publishes: [Done] }, (call, { id }) =>
    call.publish(Done, { id, note: call.idempotencyKey }),
  );
  service.cron("daily", "@daily", { publishes: [Done] }, (effects, due) =>
    effects.publish(Done, { id: "k", note: due.toISOString() }),
  );
  const done = { do: "publish", type: "shop.done.v1", revision: 1, key: "k", key_field: "id" };
  const answer = (note: string) => ({ effects: [{ ...done, data: { id: "k", note, count: 1 } }] });
  assert.deepEqual((await send(service, PATH, ASKED, { "webhook-id": "w1" })).body, answer("w1"));
  assert.deepEqual(
    (await send(service, "POST /mesh/crons/daily", { due: "2027-01-04T18:00:00Z" })).body,
    answer("2027-01-04T18:00:00.000Z"),
  );
  assert.deepEqual(log, []);
});

await test("a reset runs each hook of its read model once", async () => {
  const { service, log } = recorded();
  const hook = (name: string) => async () => log.push(name);
  const shared = hook("shared");
  for (const [name, reset] of Object.entries({ a: shared, b: shared, c: hook("own") })) {
    service.subscriber(name, Asked, { readModel: "list", reset }, () => 0);
  }
  service.subscriber("d", Asked, { reset: hook("other") }, () => 0);
  await send(service, "POST /mesh/resets/list", { delivery: "t" });
  assert.deepEqual(log, [{ claim_all: ["t"] }, "shared", "own", { apply: { effects: [[]] } }, "commit"]);
  assert.equal((await send(service, "POST /mesh/resets/a", { delivery: "t" })).status, 404);
});
