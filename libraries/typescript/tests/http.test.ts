import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { request as post } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import express from "express";
import fastify from "fastify";
import { z } from "zod";

import { milliseconds, spell } from "../src/duration.ts";
import { refusal } from "../src/http/signature.ts";
import { event, RetryAfter } from "../src/index.ts";
import { address } from "../src/main.ts";
import { middleware } from "../src/mounts/express.ts";
import { plugin } from "../src/mounts/fastify.ts";
import { waitSeconds } from "../src/operation.ts";
import { posted, random, recorded } from "./harness.ts";

const KEY = Buffer.from("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "base64");

function request(headers: Record<string, string>, remoteAddress = "127.0.0.1") {
  return { message: { headers, socket: { remoteAddress } }, raw: undefined, body: [] };
}

await test("a signature is verified as Standard Webhooks specifies", () => {
  // The test vector of the specification's libraries.
  const signature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
  const headers = {
    "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
    "webhook-timestamp": "1614265330",
    "webhook-signature": `v1,other ${signature}`,
  };
  const [body, now, other] = [Buffer.from('{"test": 2432232314}'), 1_614_265_330_000, Buffer.from("other")];
  assert.equal(refusal(request(headers, "192.0.2.1"), body, [other, KEY], now + 300_000), undefined);
  assert.match(refusal(request(headers), body, [other], now) ?? "", /matches no secret/);
  assert.match(refusal(request(headers), Buffer.from('{"test":2432232314}'), [KEY], now) ?? "", /matches no secret/);
  for (const skew of [301_000, -301_000])
    assert.match(refusal(request(headers), body, [KEY], now + skew) ?? "", /five minutes/);
  assert.match(refusal(request({}), body, [KEY], now) ?? "", /not signed/);
});

await test("without a secret, only a direct peer on loopback is the sidecar", () => {
  const isTaken = (...given: Parameters<typeof request>) =>
    refusal(request(...given), Buffer.alloc(0), []) === undefined;
  for (const peer of ["127.0.0.1", "::1", "::ffff:127.0.0.1"]) assert.ok(isTaken({}, peer));
  for (const peer of ["192.0.2.1", "::127", "::ffff:192.0.2.127", ""]) assert.ok(!isTaken({}, peer));
  for (const name of ["forwarded", "x-forwarded-for", "origin"]) assert.ok(!isTaken({ [name]: "" }));
});

await test("the mounts work beside any body parser, and authentication can lie between their halves", async (t) => {
  process.env.MESH_WEBHOOK_SECRET = `whsec_${KEY.toString("base64")}`;
  t.after(() => delete process.env.MESH_WEBHOOK_SECRET);
  const { service } = recorded();
  service.cron("daily", "@daily", {}, () => undefined);
  service.operation("POST /echo/{id}", z.object({ n: z.int() }).optional(), {}, (_, body, { id }) => ({ id, ...body }));

  const [sidecar, operations] = [{ only: "sidecar" }, { only: "operations" }] as const;
  const guard: express.RequestHandler = (request, response, next) =>
    request.headers.authorization ? next() : response.sendStatus(403);
  const urls = [];
  for (const parser of [express.json(), express.raw({ type: "*/*" }), express.text({ type: "*/*" })]) {
    const server = express()
      .use(parser, middleware(service, sidecar), guard, middleware(service, operations))
      .listen(0, "127.0.0.1");
    t.after(() => server.close());
    await once(server, "listening");
    urls.push(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  }
  const app = fastify().register(plugin(service, sidecar));
  app.register(async (guarded) => {
    guarded.addHook("onRequest", async (request, reply) =>
      request.headers.authorization ? undefined : reply.code(403).send(),
    );
    guarded.post("/own", async ({ body }) => body);
    await guarded.register(plugin(service, operations));
  });
  t.after(() => app.close());
  urls.push(await app.listen({ host: "127.0.0.1", port: 0 }));

  const post = (url: string, body: string | undefined, headers: Record<string, string>) =>
    fetch(url, { method: "POST", body, headers });
  const [due, timestamp] = ['{ "due": "2027-01-04T18:00:00Z" }', String(Math.floor(Date.now() / 1000))];
  const signature = `v1,${createHmac("sha256", KEY).update(`w.${timestamp}.${due}`).digest("base64")}`;
  const signed = {
    "content-type": "application/vnd.mesh+json",
    "webhook-id": "w",
    "webhook-timestamp": timestamp,
    "webhook-signature": signature,
  };
  const client = { "content-type": "application/json", authorization: "yes" };
  for (const url of urls) {
    assert.deepEqual(await (await post(`${url}/mesh/crons/daily`, due, signed)).json(), { effects: [] });
    assert.equal((await post(`${url}/mesh/crons/daily`, `${due} `, signed)).status, 401);
    assert.equal((await post(`${url}/echo/a`, '{"n": 1}', { "content-type": "application/json" })).status, 403);
    assert.deepEqual(await (await post(`${url}/echo/a%20b`, '{"n": 1}', client)).json(), { id: "a b", n: 1 });
    assert.deepEqual(await (await post(`${url}/echo/a`, undefined, client)).json(), { id: "a" });
    assert.equal((await post(`${url}/nothing`, "{}", client)).status, 404);
  }
  assert.deepEqual(await (await post(`${urls.at(-1)}/own`, '{"n": 1}', client)).json(), { n: 1 });
});

await test("the first wait counts, a malformed one is ignored, and a quoted string neither hides nor supplies one", () => {
  for (const line of ["wait=5", 'respond-async, WAIT = "5"; x=1', "wait=5, wait=9", "return=minimal, wait=05"])
    assert.equal(waitSeconds(line), 5);
  for (const line of ["", "wait", "wait=", "wait=0", "wait=-1", "wait=1.5", "await=5", "x; wait=5"])
    assert.equal(waitSeconds(line), undefined);
  const [below, pieces] = [random(1), [",", ";", "wait=7", '\\"', "\\\\", " "]];
  for (let run = 0; run < 500; run++) {
    const [text, wait] = [Array.from({ length: below(9) }, () => pieces[below(pieces.length)]).join(""), below(98) + 1];
    assert.equal(waitSeconds(`note="${text}", wait=${wait}`), Math.min(wait, 60), text);
  }
});

await test("a duration is read back as it was spelled", () => {
  assert.deepEqual(
    (["250ms", "1.5s", "15m", "2h", "7d"] as const).map(milliseconds),
    [250, 1500, 900_000, 7_200_000, 604_800_000],
  );
  for (const bad of [-1, NaN, Infinity, "-1s", "5", "1 s", "1w", undefined])
    assert.throws(() => milliseconds(bad as never), /is no duration/);
  const below = random(2);
  for (let run = 0; run < 500; run++) {
    const total = below(1000) * 60 ** below(3) * 1000 ** below(2);
    assert.equal(milliseconds(spell(total) as never), total);
  }
});

await test("an address has a host and a port", () => {
  assert.deepEqual(
    [address("[::]:80"), address("0.0.0.0:0")],
    [
      { host: "::", port: 80 },
      { host: "0.0.0.0", port: 0 },
    ],
  );
  for (const bad of ["3000", "localhost", "::1:80", "a:65536"]) assert.throws(() => address(bad), /write HOST:PORT/);
});

await test("a call's signal aborts when the sidecar hangs up", { timeout: 120_000 }, async (t) => {
  const [{ service }, calls] = [recorded(), new EventEmitter()];
  const Asked = event("asked", z.object({ id: z.string() }), { key: "id" });
  service.call(
    "charge",
    Asked,
    { timeout: "1h" },
    ({ signal }) => (calls.emit("begun", signal), once(signal, "abort")),
  );
  const [server, app] = [
    express().use(middleware(service)).listen(0, "127.0.0.1"),
    fastify().register(plugin(service)),
  ];
  t.after(() => Promise.all([server.close(), app.close()]));
  await Promise.all([once(server, "listening"), app.listen({ host: "127.0.0.1", port: 0 })]);
  for (const listening of [server, app.server]) {
    const { port } = listening.address() as AddressInfo;
    const sidecar = post({ host: "127.0.0.1", port, method: "POST", path: "/mesh/subscribers/charge" });
    sidecar.on("error", Boolean).setHeader("content-type", "application/cloudevents+json");
    sidecar.end(JSON.stringify(posted("shop.asked.v1", { id: "k" })));
    const [signal] = (await once(calls, "begun")) as [AbortSignal];
    assert.ok(!signal.aborted);
    sidecar.destroy();
    await once(signal, "abort");
  }
});

await test("RetryAfter takes a duration, and says how to write one", () => {
  const seconds = (["1h", "1.5m", "1ms", 2500, 0] as const).map((delay) => new RetryAfter(delay).seconds);
  assert.deepEqual(seconds, [3600, 90, 1, 3, 1]);
  for (const bad of ["30", "1 hour", -1, NaN, undefined, null, new Date()]) {
    assert.throws(() => new RetryAfter(bad as never), /^RangeError: .* is no duration: write "250ms", /);
  }
});
