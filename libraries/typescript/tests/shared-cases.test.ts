// The files of cases that hold this library, the Python library and the runtime to one behaviour.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";

import pg from "pg";
import { z } from "zod";

import { whyNotPlain } from "../src/batch/plain.ts";
import { Sharing, type Run, type Sample } from "../src/batch/sharing.ts";
import { terminate, transactionName } from "../src/connection/backends.ts";
import type { Pool } from "../src/connection/driver.ts";
import { isFull } from "../src/connection/outside.ts";
import { savepointStatements } from "../src/connection/savepoints.ts";
import { decryptReply, deriveReplyKey } from "../src/encryption.ts";
import { event } from "../src/event.ts";
import { describeFlow } from "../src/flow.ts";
import { encodeRecord } from "../src/http/record.ts";
import { LockLimit } from "../src/lock-limit.ts";
import { RequestQueue } from "../src/queue.ts";
import { forLog, withoutSecrets } from "../src/redaction.ts";
import { choices, variants, type Schema } from "../src/samples.ts";
import { holdsSecret, isSecret } from "../src/secrets.ts";
import { tokens } from "../src/sql.ts";
import { postgresError, random, stopClock } from "./harness.ts";
import { startServer } from "./server.ts";

type Ending = { call: "commit"; handler_ms: number; first_ms?: number } | { call: "fail" } | { call: "interrupt" };
type Call =
  | Ending
  | { call: "wait"; ms: number }
  | { call: "begin"; size: number }
  | { call: "start"; ready: number[]; sizes: number[] }
  | { call: "linger"; ms: number }
  | { call: "enough"; size: number }
  | { call: "overdue"; ms: number | null };

type QueueCall = { begun?: number[]; refused?: number[] } & (
  | { call: "arrive" | "leave" | "finish"; requests: number[] }
  | { call: "wait"; ms: number }
  | { call: "lock_timeout"; operation: string }
  | { call: "lock_limit"; operation: string; ms: number }
);

interface Request {
  path: string;
  parameters: object;
  query: string;
  content_type: string;
  body: string;
  personal: string[];
  secret: string[];
}

interface Files {
  "flow-cases.json": { deadlines: { within_ms: number; within_seconds: number }[] };
  "plain-statements.json": { plain: string[]; not_plain: { reason: string; statements: string[] }[] };
  "queue-cases.json": {
    shares: { pool: number; requests: number }[];
    cases: { name: string; pool: number; calls: QueueCall[] }[];
  };
  "record-cases.json": { usual: Request; cases: (Partial<Request> & { name: string; stored: object | null })[] };
  "redaction-cases.json": {
    secrets: { name: string; text: string; variables?: Record<string, string>; expected: string }[];
    logs: { name: string; text: string; input: unknown; expected: string }[];
  };
  "sample-cases.json": Record<"choices" | "variants", { schema: Schema; value?: unknown; values: unknown[] }[]>;
  "secret-cases.json": {
    names: [string, string][];
    replies: [unknown, boolean][];
    encrypted: { name: string; key: string; query: string; secrets: [string, string][]; encrypted: string; reply: unknown }[];
  };
  "sharing-cases.json": { cases: { name: string; most: number; calls: Call[] }[] };
  "silence-cases.json": {
    errors: { code: string; message: string; is_busy: boolean }[];
    sessions: { name: string; statement: string; wait_event: string; is_ended: boolean }[];
  };
  "sql-cases.json": {
    tokens: { name: string; text: string; tokens: string[] }[];
    savepoints: { name: string; text: string; commands: string[][] }[];
    fragments: string[];
  };
}

function read<Name extends keyof Files>(name: Name): Files[Name] {
  return JSON.parse(readFileSync(new URL(`../../${name}`, import.meta.url), "utf8")) as Files[Name];
}

await test("plain statements", () => {
  const cases = read("plain-statements.json");
  for (const { reason, statements } of [{ reason: undefined, statements: cases.plain }, ...cases.not_plain]) {
    for (const text of statements) assert.equal(whyNotPlain(text), reason, text);
  }
});

await test("an error loses its secrets, and in a log the values that the handler was given", () => {
  const { secrets, logs } = read("redaction-cases.json");
  for (const { name, text, variables = {}, expected } of secrets) {
    assert.equal(withoutSecrets(text, variables), expected, name);
  }
  for (const { name, text, input, expected } of logs) assert.equal(forLog(text, input, "order-1"), expected, name);
});

await test("the tokens of SQL", () => {
  for (const { name, text, tokens: expected } of read("sql-cases.json").tokens) {
    assert.deepEqual([...tokens(text)], expected, name);
  }
});

await test("the commands on savepoints", () => {
  for (const { name, text, commands } of read("sql-cases.json").savepoints) {
    const found = savepointStatements(text).map((it) => [it.command.toLowerCase(), it.name]);
    assert.deepEqual(found, commands, name);
  }
});

await test("whatever a quote or a comment holds, the tokens around it stay the same", () => {
  const { fragments } = read("sql-cases.json");
  const below = random(1);
  const pick = (choices: string[]) => choices[below(choices.length)] as string;
  const noise = () => Array.from({ length: below(8) }, () => pick(fragments)).join("");
  const comment = (depth: number): string =>
    depth === 0 ? noise().replaceAll("*", "* ").replaceAll("/", "/ ") : `/*${comment(0)}${comment(depth - 1)}*/`;
  for (let round = 0; round < 2000; round++) {
    const quoted = pick([
      `'${noise().replaceAll("'", "''")}'`,
      `"${noise().replaceAll('"', '""')}"`,
      `E'${noise().replace(/['\\]/g, "\\$&")}'`,
      `$tag$${noise()}$tag$`,
    ]);
    const gap = () => pick([" ", comment(1 + below(4)), `--${noise().replace(/[\n\r]/g, "")}${pick(["\n", "\r"])}`]);
    const text = `${gap()}A${gap()}${quoted}${gap()};${gap()}`;
    assert.deepEqual([...tokens(text)], ["a", quoted, ";"], text);
  }
});

await test("the deadlines of flows", () => {
  const entry = event("placed", z.object({ id: z.string() }), { key: "id" });
  for (const { within_ms: within, within_seconds } of read("flow-cases.json").deadlines) {
    const described = describeFlow({ name: "order", entry, ends: [entry], within }, "shop");
    assert.equal((described as { steps: [{ within_seconds: number }] }).steps[0].within_seconds, within_seconds);
  }
});

await test("the values for a schema", () => {
  for (const { schema, values } of read("sample-cases.json").choices) {
    assert.deepEqual(choices(schema).slice(0, values.length), values);
  }
});

await test("the variants of a value", () => {
  const texts = (values: Iterable<unknown>) => new Set(Array.from(values, (value) => JSON.stringify(value)));
  for (const { schema, value, values } of read("sample-cases.json").variants) {
    assert.deepEqual(texts(variants(schema, value)), texts(values));
  }
});

await test("the record of a request", async () => {
  const { usual, cases } = read("record-cases.json");
  for (const { name, stored, ...changes } of cases) {
    const { path, query, parameters, content_type: contentType, body, ...options } = { ...usual, ...changes };
    const head = { method: "POST", url: `${path}?${query}`, parameters, contentType, caller: undefined };
    const text = await encodeRecord({ ...head, body: Buffer.from(body) }, options);
    const record = JSON.parse(text ?? "null") as object | null;
    assert.deepEqual(record, stored && { ...record, ...stored }, name);
  }
});

await test("secrets and encrypted replies", async () => {
  const { names, replies, encrypted } = read("secret-cases.json");
  for (const [name, when] of names) {
    const found = [isSecret({}, name), isSecret({ personal: [name] }, name)];
    assert.deepEqual(found, [when !== "never", when === "always"], name);
  }
  for (const [body, hasSecret] of replies) assert.equal(holdsSecret({}, body), hasSecret, JSON.stringify(body));
  for (const stored of encrypted) {
    const key = await deriveReplyKey("pay", stored.key, stored.query, stored.secrets);
    assert.deepEqual(decryptReply(key, stored.encrypted) ?? null, stored.reply, stored.name);
  }
});

function sampleOf(ending: Ending, size: number): Sample {
  if (ending.call !== "commit") return ending.call === "fail" ? "failed" : undefined;
  return [ending.first_ms ?? ending.handler_ms, ...Array<number>(size - 1).fill(ending.handler_ms)];
}

for (const { name, most, calls } of read("sharing-cases.json").cases) {
  await test(name, () => {
    const sharing = new Sharing(most);
    const running: { run: Run; size: number }[] = [];
    let now = 0;
    const start = (ready: number) => sharing.start(ready, now);
    for (const step of calls) {
      if (step.call === "wait") now += step.ms;
      else if (step.call === "begin") running.push({ run: sharing.began(step.size, now), size: step.size });
      else if (step.call === "start") assert.deepEqual(step.ready.map(start), step.sizes);
      else if (step.call === "linger") assert.equal(sharing.lingerMs(now), step.ms);
      else if (step.call === "enough") assert.equal(sharing.enough(), step.size);
      else if (step.call === "overdue") assert.equal(sharing.overdueAt(now), now + (step.ms ?? Infinity));
      else {
        const { run, size } = running.pop() ?? assert.fail("no transaction is running");
        sharing.ended(run, sampleOf(step, size), now);
      }
    }
  });
}

await test("the share of a pool that requests get", () => {
  for (const { pool, requests } of [...read("queue-cases.json").shares, { pool: undefined, requests: 14 }]) {
    const [queue, client] = [new RequestQueue(() => pool, assert.fail), new AbortController()];
    let begun = 0;
    const group = { ready: () => 1, begin: () => begun++ };
    for (let count = 0; count < 30; count++) queue.add(group, { signal: client.signal, refuse: () => undefined });
    client.abort();
    assert.equal(begun, requests, `a pool of ${pool}`);
  }
});

for (const { name, pool, calls } of read("queue-cases.json").cases) {
  await test(name, async (t) => {
    let now = 0;
    t.mock.method(performance, "now", () => now);
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const queue = new RequestQueue(() => pool, Boolean);
    const [begun, refused] = [[] as number[], [] as number[]];
    const requests = new Map<number, { leave(): void; finish(): void }>();
    const arrive = (request: number) => {
      const [client, { promise, resolve }] = [new AbortController(), Promise.withResolvers<void>()];
      requests.set(request, { leave: () => client.abort(), finish: resolve });
      queue
        .run(client.signal, () => (begun.push(request), promise))
        .catch(() => client.signal.aborted || refused.push(request));
    };
    const limits: Record<string, LockLimit> = {};
    const limitOf = (operation: string) => (limits[operation] ??= new LockLimit());
    for (const step of calls) {
      if (step.call === "wait") for (const end = now + step.ms; now < end; t.mock.timers.tick(1)) now++;
      else if (step.call === "lock_timeout") limitOf(step.operation).noteTimeout();
      else if (step.call === "lock_limit") assert.equal(limitOf(step.operation).milliseconds(), step.ms);
      else if (step.call === "arrive") step.requests.forEach(arrive);
      else for (const request of step.requests) requests.get(request)?.[step.call]();
      await setImmediate();
      assert.deepEqual([begun.splice(0), refused.splice(0)], [step.begun ?? [], step.refused ?? []], JSON.stringify(step));
    }
  });
}

await test("the errors of a busy server", () => {
  for (const { code, message, is_busy } of read("silence-cases.json").errors) {
    assert.equal(isFull(postgresError(code, message)), is_busy, message);
  }
});

/** Waits until a query has a row, and gives its column `name`. */
async function untilFound(pool: pg.Pool, text: string, values: string[] = []): Promise<string> {
  for (;;) {
    const [row] = (await pool.query<{ name: string }>(text, values)).rows;
    if (row) return row.name;
    await sleep(10);
  }
}

await test("the sessions that are ended", { timeout: 300_000 }, async (t) => {
  const server = await startServer();
  const superuser = new URL(server.url);
  superuser.username = "postgres";
  const pool = new pg.Pool({ connectionString: superuser.href }).on("error", () => undefined);
  t.after(() => pool.end().finally(server.stop));
  t.after(stopClock());
  await pool.query("alter system set synchronous_standby_names = 'absent'");
  await pool.query("select pg_reload_conf()");
  await untilFound(pool, "select name from pg_settings where setting = 'absent'");
  // The checkpointer puts this setting into effect.
  await pool.query("checkpoint");

  const waiting = `select ${transactionName("pid", "xact_start")} as name from pg_stat_activity
                   where query = $1 and wait_event = $2`;
  for (const { name, statement, wait_event, is_ended } of read("silence-cases.json").sessions) {
    const silent = new pg.Client(server.url).on("error", () => undefined);
    await silent.connect();
    silent.query(statement).catch(() => undefined);
    const values = [statement, wait_event];
    await terminate(pool as unknown as Pool, [await untilFound(pool, waiting, values)]);
    if (is_ended) await untilFound(pool, `select 'gone' as name where not exists (${waiting})`, values);
    else assert.equal((await pool.query(waiting, values)).rowCount, 1, name);
    await silent.end();
  }
});
