// A service as it is deployed: mounted, bundled, without node_modules, and stopped by a signal.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { connect, createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath, pathToFileURL } from "node:url";

import { build } from "esbuild";

import { posted } from "./harness.ts";

const TRACE = "0af7651916cd43dd8448eb211c80319d";
const TRACEPARENT = `00-${TRACE}-b7ad6b7169203331-01`;

const folder = mkdtempSync(join(tmpdir(), "deployment-"));

async function bundle(source: string, name: string, alias = {}): Promise<string> {
  const outfile = join(folder, name);
  const entryPoints = [fileURLToPath(new URL(source, import.meta.url))];
  // The packages in CommonJS need `require`.
  const banner = { js: "const require = (await import('node:module')).createRequire(import.meta.url);" };
  await build({ entryPoints, outfile, banner, alias, bundle: true, minify: true, platform: "node", format: "esm" });
  return outfile;
}

const program = await bundle("deployed.ts", "program.mjs");
const cases = [
  { title: "Express", env: {}, code: 0 },
  { title: "Fastify", env: { FRAMEWORK: "fastify" }, code: 0 },
  { title: "an application with its own shutdown", env: { OWN_SHUTDOWN: "1" }, code: 7 },
];
for (const { title, env, code } of cases) {
  await test(`${title} drains at a repeated SIGTERM, and its bundle keeps the trace`, { timeout: 120_000 }, async (t) => {
    const child = spawn(process.execPath, [program], {
      env: { ...env, MESH_LISTEN: "127.0.0.1:0" },
      stdio: ["ignore", "pipe", "inherit"],
    });
    t.after(() => child.kill("SIGKILL"));
    const exited = once(child, "exit");
    const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    const url = `http://127.0.0.1:${(await lines.next()).value}`;
    const body = JSON.stringify(posted("shop.asked.v1", { id: "k" }, { traceparent: TRACEPARENT }));
    const responses = [fetch(`${url}/own`), fetch(`${url}/mesh/subscribers/mail`, { method: "POST", body })];
    for (const _ of responses) assert.equal((await lines.next()).value, "begun");
    child.kill("SIGTERM");
    for (const _ of responses) assert.equal((await lines.next()).value, "draining");
    child.kill("SIGTERM");
    child.kill("SIGUSR2");
    const [own, called = ""] = await Promise.all(responses.map(async (response) => (await response).text()));
    assert.equal(own, "finished");
    assert.equal(JSON.parse(called).effects[0].key, TRACE);
    assert.deepEqual(await exited, [code, null]);
  });
}

await test("the library's own server does not wait for a connection that was never used", { timeout: 120_000 }, async (t) => {
  const reserved = createServer().listen(0, "127.0.0.1");
  await once(reserved, "listening");
  const { port } = reserved.address() as AddressInfo;
  await once(reserved.close(), "close");
  const env = { FRAMEWORK: "none", MESH_LISTEN: `127.0.0.1:${port}` };
  const child = spawn(process.execPath, [program], { env, stdio: "inherit" });
  t.after(() => child.kill("SIGKILL"));
  const ask = () => fetch(`http://127.0.0.1:${port}/`).catch(() => undefined);
  while (!(await ask())) await sleep(20);
  await once(connect(port, "127.0.0.1").on("error", Boolean), "connect");
  // The server has accepted that connection once it answers a later request.
  await ask();
  child.kill("SIGTERM");
  assert.deepEqual(await once(child, "exit"), [0, null]);
});

await test("a bundle without OpenTelemetry builds, and passes the trace on", async () => {
  const file = await bundle("../src/trace.ts", "trace.mjs", { "@opentelemetry/api": "./not-installed" });
  const { traced }: typeof import("../src/trace.ts") = await import(pathToFileURL(file).href);
  assert.equal(await traced("request", "order", { traceparent: TRACEPARENT }, (given) => given), TRACEPARENT);
});

await test("the compiled package still imports OpenTelemetry by a literal, which a bundler can follow", () => {
  const tsc = ["node_modules/typescript/bin/tsc", "-p", "tsconfig.build.json", "--noCheck", "--outDir", folder];
  execFileSync(process.execPath, tsc, { cwd: new URL("..", import.meta.url) });
  assert.match(readFileSync(join(folder, "trace.js"), "utf8"), /import\("@opentelemetry\/api"\)/);
});

rmSync(folder, { recursive: true });
