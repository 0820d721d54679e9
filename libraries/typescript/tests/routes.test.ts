// The application's own routes, and the paths of operations, on Express and Fastify.

import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import express from "express";
import fastify from "fastify";
import { z } from "zod";

import { describe } from "../src/describe.ts";
import { caller, event } from "../src/index.ts";
import * as ofExpress from "../src/mounts/express.ts";
import * as ofFastify from "../src/mounts/fastify.ts";
import { recorded, SEED } from "./harness.ts";

const Placed = event("placed", z.object({ id: z.string() }), { key: "id" });

function form(file: string): FormData {
  const data = new FormData();
  for (const tag of ["é", "b"]) data.append("tag", tag);
  data.append("photo", new Blob([file]), "photo.txt");
  return data;
}

await test("a route's request is recorded without its credentials, and is a rerun only in a sandbox", async (t) => {
  const { service, log } = recorded();
  const publisher = service.publisher("place", [Placed], { recorded: true, personal: ["card_token"], secret: ["code"] });
  const unrecorded = service.publisher("audit", [Placed]);
  async function place() {
    caller().id ??= "ann";
    await unrecorded.within("db", (tx) => tx.publish(Placed, { id: "audit" }));
    await publisher.within("db", () => undefined);
    for (const id of ["first", "second"]) await publisher.within("db", (tx) => tx.publish(Placed, { id }));
    return caller();
  }
  const server = express()
    .use(ofExpress.recordRequests(), express.raw({ type: "*/*", limit: "1mb" }))
    .put("/shops/:shop/:token", async (_, response) => response.json(await place()))
    .listen(0, "127.0.0.1");
  const app = fastify().addHook("onRequest", ofFastify.recordRequests()).put("/shops/:shop/:token", place);
  app.addContentTypeParser("*", { parseAs: "buffer" }, (_, body, done) => done(null, body));
  t.after(() => Promise.all([server.close(), app.close(), delete process.env.MESH_SANDBOX]));
  await once(server, "listening");
  const urls = [`http://127.0.0.1:${(server.address() as AddressInfo).port}`];
  urls.push(await app.listen({ host: "127.0.0.1", port: 0 }));

  const logged = (name: string) => log.flatMap((it) => (it as Record<string, never>)[name] ?? []);
  const published = () => JSON.stringify(logged("apply")).match(/(?<="key":")\w+/g);
  const head = {
    "mesh.method": "PUT",
    "mesh.segments": ["shops", "a/b", "redacted"],
    "mesh.path": { shop: "a/b", token: "redacted" },
    "mesh.query": { q: "x y", api_key: "redacted" },
    "mesh.caller": "ann",
  };
  const json = (body: unknown) => new Blob([JSON.stringify(body)], { type: "application/json" });
  const secrets = { code: 1, to: [{ password: "p" }], card_token: "t" };
  const bodies = [
    [json(secrets), "application/json", { code: "redacted", to: [{ password: "redacted" }], card_token: "t" }],
    [new URLSearchParams("a=1+2&_csrf=c"), "application/x-www-form-urlencoded", { a: "1 2", _csrf: "redacted" }],
    [form(""), "multipart/form-data", { tag: ["é", "b"] }],
    [form("an upload")],
    [json("x".repeat(300_000))],
    ["plain text"],
  ] as const;
  const ticket = { publisher: "place", rerun: SEED, context: { tenant: "acme" }, caller: "bob" };
  const rerun = { "mesh-rerun": encodeURIComponent(JSON.stringify(ticket)) };
  for (const url of urls) {
    async function put(body: RequestInit["body"], headers: Record<string, string>) {
      log.length = 0;
      return (await fetch(`${url}/shops/a%2Fb/t0k?q=x+y&api_key=k`, { method: "PUT", body, headers })).json();
    }
    delete process.env.MESH_SANDBOX;
    for (const [body, type, stored] of bodies) {
      assert.deepEqual(await put(body, { ...rerun, cookie: "session=s" }), { isRerun: false, id: "ann", context: {} });
      const records = type ? [{ ...head, "mesh.media_type": type, "mesh.body": stored }] : [];
      assert.deepEqual([logged("record_request"), published()], [records, ["audit", "first", "second"]]);
    }
    process.env.MESH_SANDBOX = "replay";
    const relayed = await put(undefined, { ...rerun, "x-forwarded-for": "192.0.2.1" });
    assert.deepEqual(relayed, { isRerun: false, id: "ann", context: {} });
    assert.deepEqual(await put(undefined, rerun), { isRerun: true, id: "bob", context: { tenant: "acme" } });
    assert.deepEqual([logged("record_request"), published()], [[], ["first"]]);
    const [, , claim] = logged("claim_request");
    assert.deepEqual(claim, { operation: "place", recorded: false, context: { tenant: "acme" }, rerun: SEED });
  }

  unrecorded.redo(Placed, () => undefined);
  const requests = { place: { recorded: true, personal: ["card_token"] }, audit: { redo: true } };
  assert.deepEqual((describe(service.registry) as { requests: unknown }).requests, requests);
});

await test("Fastify serves a key of 128 characters, and leaves other long paths to the application", async (t) => {
  const { service } = recorded();
  service.operation("POST /orders/{id}/parts/{part}", z.undefined(), {}, (_, __, path) => path);
  const app = fastify().register(ofFastify.plugin(service)).register(ofFastify.plugin(service), { prefix: "/v1" });
  const seen: unknown[] = [];
  app.addHook("preHandler", async ({ params }) => void seen.push({ ...(params as object) }));
  app.post("/*", async () => "the application's");
  t.after(() => app.close());
  for (const id of ["k".repeat(128), "/?#&".repeat(32), "short"]) {
    for (const prefix of ["", "/v1"]) {
      const url = `${prefix}/orders/${encodeURIComponent(id)}/parts/a`;
      assert.deepEqual((await app.inject({ method: "POST", url: `${url}?x=/` })).json(), { id, part: "a" });
      assert.deepEqual(seen.at(-1), { id, part: "a" });
      assert.equal((await app.inject({ method: "POST", url: `${url}/more` })).body, "the application's");
    }
  }
});
