import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { z } from "zod";

import { join, Reject } from "../src/index.ts";
import { toJson } from "../src/json.ts";

interface Case {
  name: string;
  of: [string, ...string[]] | null;
  calls: {
    call: "start" | "done" | "refused" | "cancel" | "compensate";
    parts?: string[];
    part?: string;
    decision?: object;
  }[];
  stored: object;
}

const NOTHING = { ask: [], completed: false, failed: false, undo: [], unknown: [] };

for (const { name, of, calls, stored } of JSON.parse(
  readFileSync(new URL("../../join-cases.json", import.meta.url), "utf8"),
) as Case[]) {
  await test(name, () => {
    const type = of ? join(of) : join();
    let value = type.parse(undefined);
    for (const { call, parts, part, decision } of calls) {
      const run = () => value[call]((parts ?? part) as never);
      if (decision) assert.deepEqual(run(), { ...NOTHING, ...decision });
      else assert.throws(run, Reject);
      value = type.parse(toJson(value));
    }
    assert.deepEqual(toJson(value), stored);
  });
}

await test("parts may be numbers or objects, which are equal by value", () => {
  assert.deepEqual(join(z.int()).parse(undefined).start([10, 9, 10]).ask, [9, 10]);
  const shares = join(z.object({ seller: z.string(), cents: z.int() })).parse(undefined);
  shares.start([{ seller: "ada", cents: 5 }]);
  assert.equal(shares.done({ cents: 6, seller: "ada" }).unknown.length, 1);
  assert.ok(shares.done({ cents: 5, seller: "ada" }).completed);
});

await test("dates are different parts", () => {
  const days = join(z.coerce.date()).parse(undefined);
  assert.equal(days.start([new Date(0), new Date(1)]).ask.length, 2);
  assert.deepEqual([days.done(new Date(1)).completed, days.waiting], [false, [new Date(0)]]);
});

await test("a UUID is one part in either case, and keeps the spelling with which it was given", () => {
  const [a, b] = ["0198C2F0-7ABC-4DEF-8000-00000000000A", "0198C2F0-7ABC-4DEF-8000-00000000000B"];
  const stored = join(z.uuid()).parse({ status: "open", waiting: [a, b], done: [], refused: [] });
  assert.deepEqual(stored.done(a.toLowerCase()), NOTHING);
  assert.deepEqual(stored.refused(b.toLowerCase()).undo, [a]);
  const early = join().parse(undefined);
  early.done(a.toLowerCase());
  assert.deepEqual([early.start([a, b]).ask, early.cancel().undo], [[b], [a]]);
});

await test("a join takes 1,000 parts and no more", () => {
  const start = (length: number) =>
    join(z.int())
      .parse(undefined)
      .start(Array.from({ length }, (_, index) => index));
  assert.equal(start(1000).ask.length, 1000);
  assert.throws(() => start(1001), /1001 parts, and the limit is 1000/);
});
