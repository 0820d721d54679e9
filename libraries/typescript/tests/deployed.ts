// The program that deployment.test.ts bundles. Its call and its own route end only once their server has stopped listening, and
// the test has sent SIGUSR2.

import { once } from "node:events";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import express from "express";
import fastify from "fastify";
import { z } from "zod";

import * as sagamesh from "../src/index.ts";
import { event } from "../src/index.ts";
import { middleware } from "../src/mounts/express.ts";
import { plugin } from "../src/mounts/fastify.ts";

context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
let server: Server;

async function outlastServer(): Promise<string> {
  console.log("begun");
  while (server.listening) await sleep(20);
  const released = once(process, "SIGUSR2");
  console.log("draining");
  await released;
  return "finished";
}

const Asked = event("asked", z.object({ id: z.string() }), { key: "id" });
const Traced = event("traced", Asked.schema, { key: "id" });
const service = sagamesh.service("shop");
service.call("mail", Asked, { publishes: [Traced] }, async (call) => {
  await outlastServer();
  call.publish(Traced, { id: trace.getActiveSpan()?.spanContext().traceId ?? "none" });
});

if (process.env.OWN_SHUTDOWN) {
  process.once("SIGTERM", () => {
    server.close((error) => process.exit(error ? 1 : 7));
    setInterval(() => server.closeIdleConnections(), 20);
  });
}
// An application's timer must not keep it running.
setInterval(() => undefined, 1000);

if (process.env.FRAMEWORK === "none") await service.main();
await service.main(async ({ host, port }) => {
  if (process.env.FRAMEWORK === "fastify") {
    const app = fastify().register(plugin(service)).get("/own", outlastServer);
    server = app.server;
    await app.listen({ host, port });
  } else {
    const app = express().use(middleware(service));
    server = app.get("/own", async (_, response) => response.send(await outlastServer())).listen(port, host);
    await once(server, "listening");
  }
  console.log((server.address() as AddressInfo).port);
});
