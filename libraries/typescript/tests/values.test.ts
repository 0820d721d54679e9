import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { test } from "node:test";

import { z } from "zod";

import { describe } from "../src/describe.ts";
import { decode, encode, type AnyEvent } from "../src/event.ts";
import { event, Reply } from "../src/index.ts";
import { toJson } from "../src/json.ts";
import { tryEvent } from "../src/problems.ts";
import { toReply } from "../src/reply.ts";
import { load, save } from "../src/state.ts";
import { fromResult, toResult } from "../src/stored.ts";
import { FAULTY, Generator, ORDINARY, type Case } from "./generated.ts";
import { random, recorded } from "./harness.ts";
import { mesh as released } from "./released/shop.ts";
import { projectOf } from "./synced.ts";

const SEED = Number(process.env.SEED ?? 75);
const UUID = "0198C2F0-7ABC-4DEF-8000-00000000ABCD";
const nothing = () => undefined;

function eventOf(name: string, shape: z.ZodRawShape): AnyEvent {
  const schema = z.object({ id: z.uuid().describe("The key."), ...shape });
  return event(`shop.${name}`, schema, { key: "id" as never, description: "An event." });
}

function stateOf(schema: z.ZodType) {
  return { name: "order", schema, version: 1, options: {} };
}

function throughEvent(declared: AnyEvent, input: unknown): unknown {
  const { type, data } = encode(declared, input, "shop");
  return decode(declared, type, toJson(data), "shop");
}

function withKey(value: unknown): object {
  return { ...(value as object), id: UUID };
}

await test("ordinary types read back equal, keep their marks, and have contracts that accept the same values", (t) => {
  const generator = new Generator(random(SEED));
  const { service } = recorded();
  const cases = ORDINARY.map((leaf, index) => {
    const made = generator.object(...[leaf, generator.pick(ORDINARY)].map((it) => generator.around(it, 2)));
    const declared = eventOf(`event${index}`, made.type.shape);
    service.subscriber(`read${index}`, declared, {}, nothing);
    return { ...made, declared, samples: `contracts/schemas/${declared.name}/v1/samples` };
  });
  service.publisher(
    "all",
    cases.map(({ declared }) => declared),
  );
  const project = projectOf(t, describe(service.registry));
  const { status, stderr } = project.meshctl("sync");
  assert.deepEqual([status, stderr], [0, ""]);
  const listed = JSON.parse(project.read("contracts/personal.json")) as { fields: string[] };
  assert.deepEqual(listed.fields.toSorted(), cases.flatMap(({ marked = [] }) => marked).sort());
  assert.equal(project.meshctl("check --only contracts").status, 0);

  const refused: string[] = [];
  for (const { type, good, bad, declared, samples } of cases) {
    decode(declared, `${declared.name}.v1`, JSON.parse(project.read(`${samples}/first.json`)), "shop");
    for (const [index, input] of good.entries()) {
      const value = type.parse(input);
      assert.deepEqual(throughEvent(declared, withKey(input)), withKey(value));
      assert.deepEqual(load(stateOf(type), toJson(save(stateOf(type), value)), 1), value);
      assert.deepEqual(fromResult(type, toJson(toResult(type, input, "it")), "it"), value);
      project.write(`${samples}/good${index}.json`, JSON.stringify(encode(declared, withKey(input), "shop").data));
    }
    for (const [index, input] of bad.entries()) {
      assert.throws(() => encode(declared, withKey(input), "shop"), /does not fit its type/);
      project.write(`${samples}/bad${index}.json`, JSON.stringify(withKey(input)));
      refused.push(`${declared.name}/v1/samples/bad${index}.json`);
    }
  }
  const { stdout } = project.meshctl("check --only contracts --json");
  const { findings } = (JSON.parse(stdout) as { contracts: { findings: Record<string, string>[] } }).contracts;
  const invalid = findings.filter(({ rule }) => rule === "sample-invalid").map(({ subject }) => subject);
  assert.deepEqual(new Set(invalid), new Set(refused));
});

await test("a value that would be altered is refused at any depth, and so is its type", () => {
  const generator = new Generator(random(SEED));
  for (const [index, leaf] of [...FAULTY, ...FAULTY, ...FAULTY].entries()) {
    const { type, good }: Case = generator.around(leaf, index % 3);
    const declared = eventOf("faulty", { amount: type });
    assert.throws(() => encode(declared, { id: UUID, amount: good[0] }, "shop"), /the new shop.faulty.v1: `amount/);
    const problems = tryEvent(declared.schema).problems?.filter(({ advice }) => !advice);
    assert.match(problems?.[0]?.field ?? "", /^amount/, `case ${index}`);
    const state = stateOf(z.object({ amount: type }));
    const value = state.schema.parse({ amount: good[0] });
    if (FAULTY.indexOf(leaf) < FAULTY.length - 3) assert.throws(() => save(state, value), /the saga order: `amount/);
    else assert.deepEqual(load(state, save(state, value), 1), value);
  }
});

await test("what a type cannot foresee is refused where it is written", () => {
  const loose = z.object({ extra: z.unknown() });
  for (const extra of [new Date(0), new Set([1]), { count: NaN }, 1n]) {
    assert.throws(() => save(stateOf(loose), { extra }), /`extra/);
    assert.throws(() => encode(eventOf("loose", loose.shape), { id: UUID, extra }, "shop"), /`extra/);
    assert.throws(() => toResult(loose, { extra }, "the result"), /`extra/);
  }
  for (const total of [new Map(), new Set(), NaN, Infinity, 1n, Promise.resolve()]) {
    assert.throws(() => toReply(Reply.accepted({ total })), /in `total`, which JSON lacks/);
  }
  const [v1, v2] = [eventOf("kept", { days: z.int().nullable().default(30) }), z.object({ id: z.uuid() })];
  const downcast = ({ id }: { id: string }) => ({ id, days: null });
  const both = event("shop.kept", v2, { key: "id", major: 2 }).from(v1, { upcast: () => ({ id: UUID }), downcast });
  assert.throws(() => encode(both, { id: UUID }, "shop"), /shop.kept.v1: `days` needs null as its default/);
  const coerced = eventOf("coerced", { at: z.coerce.date() });
  assert.throws(() => decode(coerced, "shop.coerced.v1", { id: UUID }, "shop"), /does not fit its type: at:/);
});

await test("a call's result is transformed once, and may be nothing", () => {
  const cents = z.int().transform((euros) => euros * 100);
  assert.equal(fromResult(cents, toResult(cents, 12, "it"), "it"), 1200);
  assert.equal(fromResult(z.void(), toResult(z.void(), undefined, "it"), "it"), undefined);
});

await test("a UUID is one key in either case, and a flow that began under capitals keeps them", () => {
  const [placed, lower] = [eventOf("placed", {}), UUID.toLowerCase()];
  const keyOf = (declared: AnyEvent, causeKey?: string) => encode(declared, { id: UUID }, "shop", causeKey).key;
  assert.deepEqual([keyOf(placed), keyOf(placed, lower), keyOf(placed, UUID)], [lower, lower, UUID]);
  assert.equal(keyOf(eventOf("checked", { id: z.string().uuid().brand() })), lower);
  assert.equal(keyOf(eventOf("named", { id: z.string() })), UUID);
  assert.deepEqual(encode(placed, { id: UUID }, "shop").data, { id: UUID });
});

await test("a project of 0.2.0 keeps its contracts and gets warnings, where a new one is refused", (t) => {
  const project = projectOf(t, describe(released.registry));
  const refusal = project.meshctl("sync");
  cpSync(new URL("released/0.2.0", import.meta.url), project.root, { recursive: true });
  const files = ["lock.json", "shop.paid/v1/r1.schema.json"].map((file) => `contracts/schemas/${file}`);
  const before = files.map(project.read);
  const warning = project.meshctl("sync");
  assert.deepEqual([refusal.status, warning.status, files.map(project.read)], [2, 0, before]);
  for (const { stderr } of [refusal, warning]) {
    for (const field of [
      "v1: `amount`",
      "v1: `keep_days`",
      "v1: `currency` has a pattern with the flag",
      "bill: `fee`",
    ]) {
      assert.ok(stderr.includes(field), stderr);
    }
  }
  assert.equal(project.meshctl("check --only contracts").status, 0);
});
