// Builds Zod types from the parts that users write, each with values that it accepts and refuses.

import { z } from "zod";

import { personal } from "../src/index.ts";

export type Random = (bound: number) => number;

export interface Case {
  type: z.ZodType;
  /** Inputs that it accepts. The first is as an event holds it. */
  good: unknown[];
  /** JSON that it refuses. */
  bad: unknown[];
  /** The fields inside it that are marked. */
  marked?: string[];
}

const UUID = "0198c2f0-7abc-4def-8000-00000000abcd";
const TIME = "2031-05-06T07:08:09.120Z";
/** Zod 4.3 leaves the length of a tuple out of its schema, so there a contract accepts a shorter one. */
const SHORT_TUPLES = "minItems" in z.toJSONSchema(z.tuple([z.boolean()])) ? [[true]] : [];

const cents = z.codec(z.int().min(0).max(9999), z.int(), { decode: (it) => it * 100, encode: (it) => it / 100 });
const big = z.codec(z.string().regex(/^\d+$/), z.bigint(), { decode: (it) => BigInt(it), encode: String });
const tags = z.codec(z.array(z.iso.date()), z.set(z.string()), {
  decode: (it) => new Set(it),
  encode: (it) => [...it],
});

export const ORDINARY: Case[] = [
  { type: z.string(), good: ["text", "", "naïve 🎫"], bad: [1] },
  { type: z.string().min(2).max(5), good: ["ab", "abcde"], bad: ["a", "abcdef"] },
  { type: z.string().trim().toLowerCase(), good: ["ada", " Ada "], bad: [true] },
  { type: z.string().regex(/^(SKU|EAN)-\d{4}$/), good: ["SKU-1234", "EAN-0000"], bad: ["sku-1234", "SKU-123"] },
  { type: z.string().transform((it) => it.toUpperCase()), good: ["EUR", "eur"], bad: [1] },
  { type: z.uuid(), good: [UUID, UUID.toUpperCase()], bad: ["0198"] },
  { type: z.uuidv4(), good: [UUID], bad: ["uuid"] },
  { type: z.email(), good: ["ada@example.org"], bad: ["ada"] },
  { type: z.url(), good: ["https://example.org/a?b=c"], bad: ["no url"] },
  { type: z.iso.date(), good: ["2028-02-29"], bad: ["2027-02-29", TIME] },
  { type: z.iso.time(), good: ["23:59:01"], bad: ["25:00:00"] },
  { type: z.iso.datetime({ offset: true }), good: [TIME, "2031-05-06T07:08:09+02:00"], bad: ["2031-05-06T07:08:09"] },
  { type: z.iso.datetime().transform((it) => new Date(it)), good: [TIME], bad: ["soon"] },
  { type: z.coerce.date(), good: [TIME, new Date(0)], bad: ["soon"] },
  { type: z.int(), good: [0, -7, Number.MAX_SAFE_INTEGER], bad: [0.5, "1"] },
  { type: z.int().positive().max(255), good: [1, 255], bad: [0, 256] },
  { type: z.int().min(100).multipleOf(25), good: [100, 125], bad: [75, 101] },
  { type: z.int().refine((it) => it > 500), good: [501], bad: ["501"] },
  { type: z.boolean(), good: [false, true], bad: [0] },
  { type: z.enum(["small", "LARGE"]), good: ["small", "LARGE"], bad: ["large"] },
  { type: z.literal([1, 2]), good: [1, 2], bad: [3] },
  { type: z.union([z.int(), z.uuid()]), good: [1, UUID], bad: ["one"] },
  { type: cents, good: [12, 0], bad: [-1] },
  { type: big, good: ["9007199254740993"], bad: ["-1"] },
  { type: tags, good: [["2028-02-29", "2028-03-01"], []], bad: [["today"]] },
];

/** Types whose first input does not read back equal from an event. Only a state can hold the last three. */
export const FAULTY: Case[] = [
  { type: z.int().transform((euros) => euros * 100), good: [12], bad: [] },
  { type: z.string().transform((it) => it.split(",")), good: ["a,b"], bad: [] },
  { type: z.string().overwrite((it) => `${it}!`), good: ["a"], bad: [] },
  { type: z.object({ a: z.int() }).transform(({ a }) => ({ b: a })), good: [{ a: 1 }], bad: [] },
  { type: z.preprocess((it) => Number(it) + 1, z.int()), good: [1], bad: [] },
  { type: z.object({ days: z.int().nullable().default(30) }), good: [{ days: null }], bad: [] },
  { type: z.array(z.int().nullable()), good: [[null]], bad: [] },
  { type: z.record(z.string(), z.int().nullable()), good: [{ a: null }], bad: [] },
];

export class Generator {
  readonly #random: Random;
  #names = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.#random(items.length)] as Item;
  }

  /** `inner` inside up to `depth` lists, records, unions and objects. */
  around(inner: Case, depth: number): Case {
    if (depth === 0) return inner;
    const { type, good, bad, marked } = this.around(inner, depth - 1);
    const each = (type: z.ZodType, wrap: (value: unknown) => unknown, ...more: unknown[]): Case => {
      return { type, good: good.map(wrap), bad: [...bad.map(wrap), ...more], marked };
    };
    const wrappers = [
      () => ({ type, good, bad, marked }),
      () => each(z.array(type).max(8), (it) => [it, good[0]], Array(9).fill(good[0])),
      () => each(z.tuple([z.boolean(), type]), (it) => [true, it], ...SHORT_TUPLES),
      () => each(z.record(z.string(), type), (it) => ({ key: it })),
      () => each(z.lazy(() => type).readonly(), (it) => it),
      () => this.object({ type, good, bad, marked }),
      () => this.#union({ type, good, bad, marked }),
    ];
    return this.pick(wrappers)();
  }

  /** An object with a field for each case, which may be optional, nullable or personal. */
  object(...cases: Case[]): Case & { type: z.ZodObject } {
    const fields = cases.map((inner) => this.#field(inner));
    const valueOf = (choose: (field: Case) => unknown) => {
      const entries = fields.map((field) => [field.name, choose(field)]);
      return Object.fromEntries(entries.filter(([, value]) => value !== undefined)) as object;
    };
    const first = valueOf(({ good }) => good[0]);
    return {
      type: z.object(Object.fromEntries(fields.map(({ name, type }) => [name, type.describe("A field.")]))),
      good: [first, ...[1, 2, 3].map(() => valueOf(({ good }) => this.pick(good)))],
      bad: fields.flatMap(({ name, bad }) => bad.map((value) => ({ ...first, [name]: value }))),
      marked: fields.flatMap(({ marked = [] }) => marked),
    };
  }

  #field({ type, good, bad, marked = [] }: Case): Case & { name: string } {
    const [name, isMarked] = [`field${this.#names++}`, this.#random(4) === 0];
    const own = isMarked ? personal(type) : type;
    const derived = isMarked && own instanceof z.ZodObject ? own.extend({}).strict() : own;
    const [wrapped, ...more] = this.pick<[z.ZodType, ...unknown[]]>([
      [derived],
      [derived.optional(), undefined],
      [derived.nullable(), null],
      [derived.prefault(good[0]), undefined],
    ]);
    return { name, type: wrapped, good: [...good, ...more], bad, marked: isMarked ? [name, ...marked] : marked };
  }

  #union(inner: Case): Case {
    const { type, good, bad, marked } = this.object(inner);
    const kind = <Name extends string>(name: Name) => ({ kind: z.literal(name).describe("Which.") });
    const options = [z.object(kind("none")), type.extend(kind("some"))] as const;
    const tagged = (value: unknown) => ({ ...(value as object), kind: "some" });
    const union = this.#random(2) === 0 ? z.union(options) : z.discriminatedUnion("kind", options);
    return { type: union, good: [...good.map(tagged), { kind: "none" }], bad: bad.map(tagged), marked };
  }
}
