// Each adapter on a real PostgreSQL, under OpenTelemetry's instrumentation of node-postgres.

import { exporter, instrumentation } from "./instrumented.ts";

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

import type { PgInstrumentationConfig } from "@opentelemetry/instrumentation-pg";
import pg from "pg";
import { z } from "zod";

import type { Emitter } from "../src/effects.ts";
import * as sagamesh from "../src/index.ts";
import { event, type Tx } from "../src/index.ts";
import { migrate } from "../src/main.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send, stopClock } from "./harness.ts";
import { ORMS, type Orm } from "./orms.ts";
import { startServer } from "./server.ts";

const id = z.object({ id: z.string() });
const [Asked, Done] = [event("desk.asked", id, { key: "id" }), event("done", id, { key: "id" })];
const COMMENTS = { addSqlCommenterCommentToQueries: true, enhancedDatabaseReporting: true };
const SETTINGS: Record<string, PgInstrumentationConfig> = {
  "its defaults": {},
  "SQL comments": COMMENTS,
  "the trace in application_name": { ...COMMENTS, enableTraceContextPropagation: true },
};

stopClock();
const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
const schema = join(server.folder, "schema.sql");
writeFileSync(schema, "create table if not exists note (id text, sent text default current_query())");

const lone = new Set<string>();

function ids(count: number): string[] {
  const all = Array.from({ length: count }, () => randomUUID());
  if (count === 1) lone.add(all[0] as string);
  return all;
}

/** A service whose parts each write a row and publish an event. A lone one undoes another of both in a savepoint. */
function declare({ database, statement, savepoint }: Orm<unknown>) {
  const logged: unknown[] = [];
  const service = sagamesh.service("shop", { db: database, schema, batch: 8, log: (...line) => logged.push(line) });
  const handle = async (tx: Tx<unknown, typeof Done>, { id }: { id: string }) => {
    const both = async (db: unknown) => {
      await statement(db, `insert into note values ('${id}')`);
      tx.publish(Done, { id });
    };
    if (!lone.has(id)) return void (await savepoint(tx.db, both));
    await both(tx.db);
    await assert.rejects(
      savepoint(tx.db, (db) => both(db).then(() => Promise.reject(new Error("undone")))),
      /undone/,
    );
  };
  service.capture("note", { keys: { id: "id" }, asFound: true });
  service.subscriber("work", Asked, { publishes: [Done] }, handle);
  service.operation("POST /work", id, { publishes: [Done], batch: 8 }, handle);
  return { service, logged, handle, publisher: service.publisher("import", [Done]) };
}

/** Checks that each id has one row and one event. Gives the number of their transactions, and one statement. */
async function committed(all: string[]): Promise<{ transactions: number; sent: string }> {
  const text = `select count(*)::int as rows, count(distinct xmin::text)::int as transactions, min(sent) as sent,
                       (select count(*)::int from mesh.outbox where partition_key = any ($1)) as events
                from note where id = any ($1)`;
  const [{ rows, events, ...rest }] = (await direct.query(text, [all])).rows;
  assert.deepEqual([rows, events], [all.length, all.length]);
  return rest;
}

for (const [title, settings] of Object.entries(SETTINGS)) {
  for (const [name, connect] of Object.entries(ORMS)) {
    await test(`${name} works and shares transactions with ${title}`, { timeout: 120_000 }, async (t) => {
      instrumentation.setConfig(settings);
      const orm = await connect({ connectionString: server.url });
      t.after(() => orm.database.close());
      const { service, logged, handle, publisher } = declare(orm);
      await migrate(service.registry);
      assert.equal((await send(service, "POST /mesh/health/program", {})).status, 204);

      for (const all of [ids(1), ids(2)]) {
        const events = all.map((id) => posted("desk.asked.v1", { id }, { id, subject: id, correlationid: id }));
        const list = events.map((one) => withTicket(service.registry.subscribers.get("work") as Emitter, one as never));
        await send(service, "POST /mesh/subscribers/work", list);
        const { transactions, sent } = await committed(all);
        assert.deepEqual([transactions, sent.includes("traceparent")], [1, title !== "its defaults"]);
      }

      const [first = "", ...burst] = ids(4);
      await send(service, "POST /work", { id: first });
      await Promise.all(burst.map((id) => send(service, "POST /work", { id })));
      assert.equal((await committed([first, ...burst])).transactions, 3);

      const [own = ""] = ids(1);
      await orm.own((db) => publisher.within(db, (tx) => handle(tx, { id: own })));
      await committed([own]);
      assert.deepEqual(logged, []);

      const texts = exporter.getFinishedSpans().map(({ attributes }) => String(attributes["db.query.text"]));
      const ofLibrary = texts.filter((text) => text.startsWith("select mesh."));
      assert.ok(ofLibrary.some((text) => text.includes("record_rows")));
      assert.ok(!ofLibrary.some((text) => text.includes(first)), "a value is in no statement's text");
      exporter.reset();
    });
  }
}

await direct.end();
await server.stop();
