// A program in a sandbox, whose adapter is connected to the sandbox's database or to another.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import express from "express";
import fastify from "fastify";
import pg from "pg";
import { z } from "zod";

import type { Emitter } from "../src/effects.ts";
import * as sagamesh from "../src/index.ts";
import { event } from "../src/index.ts";
import * as ofExpress from "../src/mounts/express.ts";
import * as ofFastify from "../src/mounts/fastify.ts";
import { withTicket } from "../src/testing/ticket.ts";
import { posted, send } from "./harness.ts";
import { link } from "./link.ts";
import { ORMS } from "./orms.ts";
import { startServer } from "./server.ts";

const Sold = event("sold", z.object({ id: z.string() }), { key: "id" });

const server = await startServer();
const direct = new pg.Pool({ connectionString: server.url });
await direct.query("create table sale (id text)");
const NAME = new URL(server.url).pathname.slice(1);
const REFUSAL =
  `this is a sandbox, but the program is connected to the database ${NAME}: ` +
  "let it take its database's address from MESH_DATABASE_URL when that is set";
const SELL = "insert into sale values ('sold')";
const takeSales = async () => (await direct.query("delete from sale")).rowCount;

Object.assign(process.env, { MESH_SANDBOX: "replay", MESH_SANDBOX_DATABASE: NAME });

const written = (options: pg.PoolConfig) => {
  const orm = ORMS.pg(options);
  const { transaction, query, close } = orm.database;
  const copy = (db: unknown) => ({ query: (db as pg.ClientBase).query });
  const database: typeof orm.database = {
    query,
    close,
    transaction: (work, ms) => transaction((db) => work(copy(db)), ms),
  };
  return { ...orm, database };
};

for (const [name, connect] of Object.entries({ ...ORMS, "an adapter of the application": written })) {
  await test(`${name} writes only to the sandbox's database`, async (t) => {
    const { database, statement, own } = await connect({ connectionString: server.url });
    t.after(() => database.close());
    const service = sagamesh.service("shop", { db: database, log: () => undefined });
    const sell = async ({ db }: { db: unknown }) => void (await statement(db, SELL));
    service.subscriber("note", Sold, {}, sell);
    service.operation("POST /sales", z.undefined(), {}, sell);
    const till = service.publisher("till", [Sold]);
    const play = async (sandbox: string) => {
      process.env.MESH_SANDBOX_DATABASE = sandbox;
      const sold = posted("shop.sold.v1", { id: "k" }, { id: randomUUID() });
      const delivery = withTicket(service.registry.subscribers.get("note") as Emitter, sold as never);
      const answers = [
        await send(service, "POST /mesh/health/program", {}),
        await send(service, "POST /mesh/subscribers/note", delivery),
        await send(service, "POST /sales", undefined),
      ];
      let caught: Error | undefined;
      const selling = own(async (db) => {
        await sell({ db });
        await till.within(db, (tx) => tx.publish(Sold, { id: "k" })).catch((error: Error) => (caught = error));
      });
      await Promise.allSettled([selling]);
      const reasons = [answers[0]?.body, answers[1]?.body, caught?.message].filter((text) => text === REFUSAL);
      return [answers.map(({ status }) => status), reasons.length, await takeSales()];
    };
    assert.deepEqual(await play("sandbox_1"), [[503, 500, 500], 3, 0]);
    assert.deepEqual(await play(NAME), [[204, 200, 204], 0, 3]);
  });
}

await test("a replayed request does not reach a route whose database is another", async (t) => {
  const { database } = ORMS.pg({ connectionString: server.url });
  sagamesh.service("shop", { db: database }).publisher("till", [Sold], { recorded: true });
  const sell = (body: unknown) => direct.query(SELL).then(() => body);
  const listening = express()
    .use(ofExpress.recordRequests(), express.json())
    .post("/", async ({ body }, response) => response.json(await sell(body)))
    .listen(0, "127.0.0.1");
  const app = fastify()
    .addHook("onRequest", ofFastify.recordRequests())
    .post("/", ({ body }) => sell(body));
  t.after(() => Promise.all([listening.close(), app.close(), database.close()]));
  await once(listening, "listening");
  const urls = [`http://127.0.0.1:${(listening.address() as AddressInfo).port}`];
  urls.push(await app.listen({ host: "127.0.0.1", port: 0 }));

  const rerun = encodeURIComponent(JSON.stringify({ publisher: "till", rerun: randomUUID(), context: {} }));
  const request = { method: "POST", headers: { "content-type": "application/json", "mesh-rerun": rerun }, body: "[7]" };
  for (const url of urls) {
    const play = async (sandbox: string) => {
      process.env.MESH_SANDBOX_DATABASE = sandbox;
      const response = await fetch(url, request);
      return [response.status, await response.text(), await takeSales()];
    };
    assert.deepEqual(await play("sandbox_1"), [500, REFUSAL, 0]);
    assert.deepEqual(await play(NAME), [200, "[7]", 1]);
  }
});

await test("describe and migrate fail outside the sandbox's database", async () => {
  const [schema, closed] = [join(server.folder, "schema.sql"), await link(server.url)];
  writeFileSync(schema, SELL);
  closed.close();
  const run = (command: string, sandbox: string, url = server.url) => {
    const program = fileURLToPath(new URL("sandboxed.ts", import.meta.url));
    const env = { ...process.env, MESH_SANDBOX_DATABASE: sandbox, OWN_DATABASE: url, OWN_SCHEMA: schema };
    const { status, stderr } = spawnSync(process.execPath, [program, command], { env });
    return `${status} ${stderr}`;
  };
  assert.equal(run("describe", "sandbox_1"), `1 ${REFUSAL}\n`);
  assert.match(run("describe", NAME, closed.url), /^1 this is a sandbox, but .* cannot connect .*ECONNREFUSED/);
  assert.equal(run("describe", NAME), "0 ");
  assert.equal(run("describe", "", closed.url), "0 ");
  assert.match(run("migrate", "sandbox_1"), new RegExp(`^1 .*${REFUSAL}`, "s"));
  assert.equal(await takeSales(), 0);
});

await direct.end();
await server.stop();
