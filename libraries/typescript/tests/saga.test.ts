import assert from "node:assert/strict";
import { test } from "node:test";

import { z } from "zod";

import * as sagamesh from "../src/index.ts";
import { event, join, type SagaOptions } from "../src/index.ts";
import { SagaTest } from "../src/testing/index.ts";
import { posted, recorded, SEED, send } from "./harness.ts";

const id = z.object({ id: z.string() });
const Begun = event("desk.begun", id, { key: "id" });
const Answered = event("desk.answered", id.extend({ of: z.string(), part: z.string() }), { key: "id" });
const [Expired, Completed, Cancelled] = [
  event("expired", id, { key: "id" }),
  event("completed", id, { key: "id" }),
  event("cancelled", id, { key: "id" }),
];

const order = sagamesh.service("shop")
  .saga("order", z.object({ parts: join<string>(["a", "b"]) }), { endsWhen: ({ parts }) => parts.hasEnded })
  .on(Begun, { publishes: [Expired] }, (_, effects, begun) => effects.schedule(Expired, begun, "15m"))
  .on(Answered, { publishes: [Completed], key: "of" }, ({ parts }, effects, { of, part }) => {
    if (parts.done(part).completed) effects.publish(Completed, { id: of });
  })
  .on(Expired, { publishes: [Cancelled] }, ({ parts }, effects, expired) => {
    if (parts.cancel().failed) effects.publish(Cancelled, expired);
  });

const Tally = z.object({
  count: z.int().default(0),
  inner: z.object({ notes: z.array(z.string()) }).default({ notes: [] }),
});
type Tally = z.infer<typeof Tally>;

function tally(run: (state: Tally) => unknown, options: SagaOptions<Tally> = {}) {
  const { service } = recorded();
  service.saga("tally", Tally, options).on(Begun, {}, run as () => undefined);
  return (state: unknown, version = 1) =>
    send(service, "POST /mesh/steps/tally-on-begun", {
      event: posted("desk.begun.v1", { id: "k" }),
      key: "k",
      state,
      version,
      seed: SEED,
    });
}

await test("nothing is stored until a step changes the state, and no key sees the change of another", async () => {
  assert.deepEqual((await tally(() => 0)(null)).body, { state: null, version: 1, ended: false, effects: [] });
  const step = tally((state) => state.inner.notes.push("x"), { endsWhen: ({ inner }) => inner.notes.length > 0 });
  for (const { body } of [await step(null), await step(null)]) {
    assert.deepEqual(body, {
      state: { count: 0, inner: { notes: ["x"] } },
      version: 1,
      ended: true,
      effects: [],
    });
  }
});

await test("a state is upcast one version at a time, and may then lose fields", async () => {
  const upcasts = {
    1: (old: { n: number }) => ({ ...old, m: old.n * 10 }),
    2: (old: { m: number }) => ({ ...old, count: old.m + 1 }),
  };
  const { body } = await tally(() => 0, { version: 3, upcasts })({ n: 2 });
  assert.deepEqual([body.state, body.version], [{ count: 21, inner: { notes: [] } }, 3]);
});

await test("a state that cannot be used is refused, and a newer one is retried", async () => {
  const cases: [Awaited<ReturnType<typeof send>>, number, RegExp][] = [
    [await tally(() => 0)({ count: "1" }), 422, /stored state of the saga tally does not fit its type: count:/],
    [
      await tally(() => 0)({ gone: null, inner: { notes: [], paid: false } }),
      422,
      /has `inner.paid`, which this build would drop: set `version: 2`/,
    ],
    [await tally(() => 0)({}, 2), 500, /has version 2, and this build knows only version 1/],
    [await tally(() => 0, { version: 2 })({}), 422, /add `upcasts: \{ 1: ... \}`/],
    [
      await tally(() => 0, { version: 2, upcasts: { 1: () => JSON.parse("") } })({}),
      422,
      /the upcast from version 1 failed/,
    ],
    [await tally((state) => (state.count = NaN))(null), 422, /saga tally: `count` would not fit its type as JSON/],
    [await tally((state) => Object.assign(state, { extra: 1 }))(null), 422, /`extra` would be dropped: add it to/],
    [await tally((state) => state.inner.notes.push("x".repeat(131_072)))(null), 422, /the limit is 131072/],
    [await tally(() => Promise.reject(new Error("late")))(null), 500, /must be pure, not async/],
  ];
  for (const [{ status, body }, expected, reason] of cases) {
    assert.match(body, reason);
    assert.equal(status, expected);
  }
});

await test("in the test kit, a deadline fires on time unless the saga has ended", () => {
  const saga = new SagaTest(order).deliver(Begun, { id: "quick" }).deliver(Begun, { id: "slow" });
  for (const part of ["a", "b"]) saga.deliver(Answered, { id: part, of: "quick", part });
  assert.deepEqual(saga.advance("899s").scheduled(Expired), [{ id: "slow" }]);
  assert.deepEqual(saga.advance("1s").publishedNames, ["completed", "expired", "cancelled"]);
  assert.deepEqual([saga.published(Cancelled), saga.scheduled(Expired)], [[{ id: "slow" }], []]);
  assert.deepEqual([saga.state("slow")?.parts.waiting, saga.state("a")], [["a", "b"], undefined]);
  assert.throws(() => saga.deliver(Completed, { id: "k" }), /has no step for shop.completed.v1/);
});

await test("the test kit tries every order, and names the one that fails", () => {
  const events = [...["a", "b"].map((part) => Answered.with({ id: part, of: "k", part })), Expired.with({ id: "k" })];
  const outcomes: string[] = [];
  SagaTest.everyOrder(order, events, (saga) => void outcomes.push(...saga.publishedNames), {
    first: [Begun.with({ id: "k" })],
  });
  // The deadline comes last in two of the six orders.
  assert.deepEqual(outcomes.sort(), [...Array(4).fill("cancelled"), "completed", "completed"]);
  assert.throws(
    () => SagaTest.everyOrder(order, events, (saga) => assert.deepEqual(saga.publishedNames, ["completed"])),
    /in the order desk.answered \(1\), expired \(3\), desk.answered \(2\): /,
  );
});

await test("the test kit ends a saga that loops", () => {
  const looping = (name: string) => sagamesh.service("shop").saga(name, z.object({}));
  const atOnce = looping("a").on(Expired, { publishes: [Expired] }, (_, effects, body) =>
    effects.publish(Expired, body),
  );
  const undelayed = looping("b").on(Expired, { publishes: [Expired] }, (_, effects, body) =>
    effects.schedule(Expired, body, 0),
  );
  for (const saga of [atOnce, undelayed])
    assert.throws(() => new SagaTest(saga).deliver(Expired, { id: "k" }).advance(1), /loops on expired/);
});
