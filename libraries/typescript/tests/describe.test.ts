import assert from "node:assert/strict";
import { test } from "node:test";

import { z } from "zod";

import { describe } from "../src/describe.ts";
import * as sagamesh from "../src/index.ts";
import { event, join, personal } from "../src/index.ts";
import { personalFields } from "../src/schema.ts";
import { VERSION } from "../src/version.ts";
import { recorded } from "./harness.ts";
import { projectOf } from "./synced.ts";

const id = z.object({ id: z.string() });
const PlacedV1 = event("placed", id, { key: "id", entry: true });
const Placed = event("placed", id.extend({ phone: personal(z.string()) }), {
  key: "id",
  major: 2,
  entry: true,
  undoneBy: "undone",
});
const Both = Placed.from(PlacedV1, { upcast: (old) => ({ ...old, phone: "" }), downcast: (placed) => placed });
const Paid = event("bank.paid", id, { key: "id" });
const nothing = () => undefined;

await test("the description has every part, with full types and no empty keys", () => {
  const { service } = recorded();
  service.subscriber(
    "list",
    Both,
    { batch: 8, backoff: 1500, timeout: "120s", readModel: "orders", reset: async () => 0 },
    nothing,
  );
  service.operation("POST /orders/{id}/place", Placed.schema, { publishes: [Both], onlyPublishes: true }, nothing);
  service
    .saga("order", z.object({ parts: join(), name: personal(z.string()).optional() }))
    .on(Paid, { key: "id" }, nothing);
  service.cron("daily", "@daily", { latestOnly: true }, nothing);
  service.publisher("import", [PlacedV1]);
  service.flow({
    name: "order",
    entry: Placed,
    ends: [Paid],
    steps: [{ after: Placed, expect: [Paid], within: "1m" }],
  });

  const string = { type: "string" };
  const object = { $schema: "https://json-schema.org/draft/2020-12/schema", type: "object" };
  const first = { ...object, properties: { id: string }, required: ["id"] };
  const second = { ...object, properties: { id: string, phone: string }, required: ["id", "phone"] };
  const [v1, v2] = ["shop.placed.v1", "shop.placed.v2"];
  const policy = { mode: "claim", batch: 8, backoff: "1500ms", timeout: "2m", read_model: "orders", reset: true };
  const step = {
    name: "order-on-paid",
    event: "bank.paid.v1",
    batch: 256,
    older_majors: [],
    reads: first,
    publishes: [],
    key: "id",
  };
  const operation = {
    name: "post-orders-id-place",
    route: "POST /orders/{id}/place",
    recorded: true,
    only_publishes: true,
  };
  const expected = { after: "shop.placed", expect: ["bank.paid"], within_seconds: 60, owner: "bank" };
  const { states, ...described } = describe(service.registry) as { states: { saga: string }[] };
  assert.equal(states[0]?.saga, "order");
  assert.deepEqual(described, {
    protocol: 1,
    library: VERSION,
    service: "shop",
    events: [
      { type: v1, revision: 1, key: "id", outcome: ["entry"], personal: [], schema: first, sample: { id: "example" } },
      {
        type: v2,
        revision: 1,
        key: "id",
        outcome: ["entry", "effect"],
        undone_by: "shop.undone",
        personal: ["phone"],
        schema: second,
        sample: { id: "example", phone: "example" },
      },
    ],
    subscribers: [{ name: "list", event: v2, older_majors: [1], reads: second, publishes: [], ...policy }],
    sagas: [{ name: "order", version: 1, personal: ["name"], steps: [step] }],
    operations: [{ ...operation, publishes: [v1, v2], personal: ["phone"] }],
    crons: [{ name: "daily", schedule: "@daily", time_zone: "UTC", latest_only: true, publishes: [] }],
    publishers: { import: [v1] },
    flows: [{ name: "order", entry: "shop.placed", terminal: ["bank.paid"], steps: [expected] }],
    personal: ["phone"],
  });
});

await test("a field stays personal however its type is wrapped, and no other becomes so", () => {
  const text = z.string();
  const type = z.object({
    a: personal(text).min(1).describe("A.").optional(),
    b: personal(text).nullable(),
    c: z.array(personal(text)),
    d: z.array(z.object({ e: personal(text).default("") })),
    f: personal(text.meta({ id: "Named" })),
    g: personal(text).transform((value) => value.length),
    properties: personal(text),
    plain: text,
  });
  assert.deepEqual(personalFields(type), ["a", "b", "c", "e", "f", "g", "properties"]);
});

await test("the mark of an object passes to the types that are derived from it", () => {
  const Address = personal(z.object({ street: z.string(), town: z.string() }));
  const type = z.object({
    a: Address.partial(),
    b: Address.pick({ town: true }).required(),
    c: id.extend(Address.omit({ town: true }).shape),
    d: z.string().pipe(personal(z.email())),
    plain: id,
  });
  assert.deepEqual(personalFields(type), ["a", "b", "d", "street"]);
  assert.deepEqual(personalFields(Address.extend(id.shape)), ["street", "town"]);
  assert.deepEqual(personalFields(personal(z.array(id))), ["id"]);
  const Person: z.ZodType = personal(
    z.object({
      get friend() {
        return Person.optional();
      },
    }),
  );
  assert.deepEqual(personalFields(Person), ["friend"]);
});

await test("the description has the problems of states, results and requests", () => {
  const { service } = recorded();
  service.saga("order", z.object({ due: z.date().optional() }));
  service.call("ask", Paid, { result: personal(z.string()) }, () => "", nothing);
  service.event(event("noted", id.extend({ note: z.string().nullish() }), { key: "id" }));
  service.event(event("coded", id.extend({ code: z.string().refine(() => false) }), { key: "id" }));
  type Found = { problems: { of?: string; field: string; advice?: true }[] };
  const described = describe(service.registry) as Found & { events: Found[] };
  const problems = [described, ...described.events].flatMap((it) => it.problems);
  assert.deepEqual(
    problems.map(({ of, field, advice }) => [of, field, advice]),
    [
      ["sagas.order", "due", undefined],
      ["subscribers.ask", "", undefined],
      [undefined, "code", true],
      [undefined, "note", true],
    ],
  );
});

await test("a mistake in a declaration is named, with its remedy", () => {
  type Service = ReturnType<typeof recorded>["service"];
  const mistakes: [(service: Service) => unknown, RegExp][] = [
    [() => event("OrderPlaced", id, { key: "id" }), /"OrderPlaced" is no event name/],
    [() => event("shop.placed.v2", id, { key: "id" }), /the version goes into `major`/],
    [() => event("placed", id, { key: "order_id" as never }), /`key` must be one of its fields: id/],
    [() => PlacedV1.from(Placed, { upcast: (old) => old }), /placed.v2 is no older version of placed.v1/],
    [() => sagamesh.service("shop").subscriber("a", Paid, {}, nothing), /give the service shop the option `db`/],
    [
      (service) => service.subscriber("a", undefined as never, {}, nothing),
      /the subscriber a names something that is not the result of event/,
    ],
    [(service) => service.subscriber("a", Paid, { publishes: [Paid] }, nothing), /cannot publish bank.paid/],
    [(service) => service.subscriber("a", Paid, { timeout: "5 min" as never }, nothing), /"5 min" is no duration/],
    [(service) => service.subscriber("a", Placed, {}, nothing), /a consumes placed, which shop does not publish/],
    [
      (service) => [service.call("a", Paid, {}, nothing), service.cron("a", "@daily", {}, nothing)],
      /has the name of another call/,
    ],
    [(service) => service.operation("GET /orders" as never, id, {}, nothing), /serve a GET from your web framework/],
    [(service) => service.operation("POST /orders/:id", id, {}, nothing), /like "POST \/orders\/\{id\}\/cancel"/],
    [
      (service) => ["a", "b"].map((name) => service.operation(`PUT /x/{${name}}`, id, {}, nothing)),
      /route of the operation put-x-a/,
    ],
    [(service) => service.saga("a", id), /the saga a has no initial state.*id: /],
    [
      (service) => service.saga("a", z.object({}), { key: "order_id" }).on(Paid, {}, nothing),
      /by `order_id`, which bank.paid lacks/,
    ],
    [
      (service) => service.event(event("a", id.extend({ at: z.date() }), { key: "id" })),
      /shop.a.v1: `at` .*z.iso.datetime/,
    ],
    [
      (service) => service.event(event("a", z.object({ id: personal(z.string()) }), { key: "id" })),
      /`id` cannot be personal/,
    ],
    [
      (service) => service.publisher("a", [PlacedV1, event("placed", id, { key: "id" })]),
      /shop.placed.v1 is declared twice/,
    ],
    [(service) => service.publisher("a", [Placed, Both]), /both with and without its downcast/],
  ];
  for (const [declare, message] of mistakes) {
    const { service } = recorded();
    assert.throws(() => [declare(service), describe(service.registry)], message);
  }
});

await test("marks, routes and a flow's deadline reach the contracts", (t) => {
  const { service } = recorded();
  const about = z.object({ id: z.uuid().describe("The order.") }).describe("About an order.");
  const Held = event("held", about, { key: "id", entry: true, rests: true });
  const Dropped = event("dropped", about, { key: "id", offered: true });
  const Refunded = event("refunded", about, { key: "id", end: true, afterEnd: true });
  service.operation("POST /holds", about, { name: "hold", publishes: [Held] }, nothing);
  service.publisher("webhook", [Refunded], { route: "POST /webhook" });
  service.subscriber("drop", Dropped, { publishes: [Refunded] }, nothing);
  service.flow({ name: "order", entry: Held, ends: [Refunded], within: "2d" });

  const project = projectOf(t, describe(service.registry));
  assert.equal(project.meshctl("sync").stderr, "");
  assert.deepEqual(JSON.parse(project.read("contracts/roles.json")), {
    rests: ["shop.held"],
    after_end: ["shop.refunded"],
    offered: ["shop.dropped"],
    routes: { "shop/hold": "POST /holds", "shop/webhook": "POST /webhook" },
  });
  const steps = [{ after: "shop.held", expect: ["shop.refunded"], within_seconds: 172_800, owner: "shop" }];
  const flow = { name: "order", entry: "shop.held", terminal: ["shop.refunded"], steps };
  assert.deepEqual(JSON.parse(project.read("contracts/flows.json")), [flow]);
  assert.match(project.meshctl("check --only contracts").stdout, /==\n3 events of 1 services: may be released\n/);

  assert.throws(() => event("done", about, { key: "id", end: true, rests: true }), /remove `rests`/);
});

await test("a state changes only with a new version and an upcast", (t) => {
  const project = projectOf(t, {});
  const refusal = (fields: z.ZodRawShape, options: sagamesh.SagaOptions<unknown> = {}) => {
    const { service } = recorded();
    service.saga("order", z.object(fields), options).on(Paid, {}, nothing);
    project.write("description.json", JSON.stringify(describe(service.registry)));
    const { status, stderr } = project.meshctl("sync");
    return status === 0 ? "" : stderr;
  };
  const [parts, note] = [join(z.int()), z.string().nullable().default(null)];
  assert.equal(refusal({ parts, note }), "");
  assert.equal(refusal({ parts, note: z.string().nullable().default("none").describe("A note.") }), "");
  assert.match(refusal({ parts, remark: note }), /state\.note was removed; state\.remark was added/);
  assert.match(refusal({ parts: join(), note }), /state\.parts\.done\[\]: type was "integer" and is "string"/);
  assert.match(refusal({ parts, note: z.string().default("") }), /state\.note was optional and is required/);
  assert.match(refusal({ parts }, { version: 2 }), /no upcast from version 1/);
  assert.equal(refusal({ parts }, { version: 2, upcasts: { 1: () => ({}) } }), "");
});
