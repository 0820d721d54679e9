// A service's command line: describe, migrate, or serve.

import { once } from "node:events";
import { realpathSync } from "node:fs";
import { readFile, writeFile } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { transact, tryTransaction } from "./database.ts";
import { within } from "./deadline.ts";
import { describe } from "./describe.ts";
import { Outage, reasonOf } from "./failure.ts";
import { followRequests } from "./http/drain.ts";
import { json } from "./http/message.ts";
import { requestOf, route, send } from "./http/node.ts";
import { secrets } from "./http/signature.ts";
import type { Registry } from "./registry.ts";
import { Problem } from "./reply.ts";
import { OutsideSandbox, SANDBOX_REMEDY, sandboxDatabase } from "./sandbox.ts";

const MIGRATION_TIMEOUT_MS = 600_000;
/** An adapter of the application may wait for a connection for ever. */
const CONNECT_WITHIN_MS = 15_000;
/** An application may keep a connection of its pool for ever, as for `listen`, and the pool would wait for that. */
const CLOSE_WITHIN_MS = 5000;
/** Longer than clients and proxies keep an idle connection. Their next request could otherwise meet its close. */
const KEEP_ALIVE_MS = 120_000;

/** Where to listen, from `MESH_LISTEN`. */
export interface Address {
  host: string;
  port: number;
}

/**
 * Whether Node was started with this module, rather than a test importing it:
 * `if (sagamesh.isMain(import.meta)) await service.main()`.
 */
export function isMain({ url }: { url: string }): boolean {
  try {
    // As Node resolves it, so that the extension may be missing.
    return realpathSync(createRequire(url).resolve(process.argv[1] ?? "")) === realpathSync(fileURLToPath(url));
  } catch {
    return false;
  }
}

export function address(text: string = process.env.MESH_LISTEN || "127.0.0.1:3000"): Address {
  const [, host, port] = /^(\[[^\]]+\]|[^:]+):(\d{1,5})$/.exec(text) ?? [];
  if (!host || Number(port) > 65_535)
    throw new Error(`MESH_LISTEN is ${JSON.stringify(text)}: write HOST:PORT, like 127.0.0.1:3000`);
  return { host: host.replace(/[[\]]/g, ""), port: Number(port) };
}

export async function migrate<Db>(registry: Registry<Db>): Promise<void> {
  const { schema } = registry.options;
  if (!schema) return;
  const script = new TextDecoder().decode(await readFile(schema));
  const database = registry.database(process.env.MESH_MIGRATION_DATABASE_URL || undefined);
  // One statement, which every ORM can send. The lock is for replicas that start together.
  const block = `do $sagamesh_block$ begin
    perform pg_advisory_xact_lock(hashtext('sagamesh.migrate'));
    execute $sagamesh_script$${script}\n$sagamesh_script$;
  end $sagamesh_block$`;
  await transact(database, MIGRATION_TIMEOUT_MS, (db) => database.query(db, block, [])).catch((error: unknown) => {
    throw new Error(`cannot apply ${schema instanceof URL ? fileURLToPath(schema) : schema}: ${reasonOf(error)}`);
  });
}

/**
 * Exits unless the program reaches its sandbox's database. The sandbox asks for a description before it runs the
 * project's `migrate` command, which may be an ORM's and would not ask the library.
 */
async function exitOutsideSandbox<Db>(registry: Registry<Db>): Promise<void> {
  if (!sandboxDatabase() || !registry.options.db) return;
  try {
    const trying = tryTransaction(registry.database()).then(() => true);
    if (!(await within(CONNECT_WITHIN_MS, trying))) throw new Error("the server is silent");
  } catch (error) {
    const reason = reasonOf(error instanceof Outage ? error.cause : error);
    const unreached = `this is a sandbox, but the program cannot connect to its database (${reason})`;
    const message = error instanceof OutsideSandbox ? reason : `${unreached}: ${SANDBOX_REMEDY}`;
    await new Promise((resolve) => process.stderr.write(`${message}\n`, resolve));
    process.exit(1);
  }
}

/** Serves until SIGTERM or SIGINT, and then finishes the requests in flight. */
async function serve<Db>(registry: Registry<Db>, { host, port }: Address): Promise<void> {
  const answer = async (request: IncomingMessage, response: ServerResponse) => {
    const found = await route(registry, request.method ?? "", request.url ?? "")?.(requestOf(request));
    send(response, found ?? json(404, Problem.notFound(`${registry.service} has no such operation`)));
  };
  const server = createServer({ keepAliveTimeout: KEEP_ALIVE_MS }, (request, response) => {
    answer(request, response).catch((error: Error) => response.destroy(error));
  });
  const drain = followRequests();
  await once(server.listen(port, host), "listening");
  await new Promise((resolve) => {
    // Process managers repeat SIGTERM, so its listener stays. A second Ctrl-C ends the process at once.
    process.on("SIGTERM", resolve).once("SIGINT", resolve);
  });
  registry.stop();
  // The server's event `close` would also wait for a connection that a client has opened in advance, and never used.
  server.close();
  await drain();
}

/** Closes the pool and ends the process, although the application's modules may hold timers and sockets. */
async function exit<Db>(registry: Registry<Db>): Promise<void> {
  await within(CLOSE_WITHIN_MS, Promise.allSettled([registry.connected?.close()]));
  process.exit();
}

/** Finishes the requests in flight at a signal, and exits. An application that handles the signal does that itself. */
function drainAtSignal<Db>(registry: Registry<Db>): void {
  const drain = followRequests();
  let ending: Promise<void> | undefined;
  const shutDown = () => void (ending ??= drain().then(() => exit(registry)));
  // These listeners come first, so that they still count those that the application has added with `once`.
  process.prependOnceListener("SIGINT", () => {
    registry.stop();
    if (process.listenerCount("SIGINT") === 0) shutDown();
  });
  // Process managers repeat SIGTERM, which would end a process without a listener at once.
  let isLeftToApplication = false;
  const terminate = () => {
    registry.stop();
    if (process.listenerCount("SIGTERM") > 1) {
      isLeftToApplication = true;
      // NestJS and others end by signalling themselves, so this listener returns only if the application's was for one signal.
      process.off("SIGTERM", terminate);
      process.nextTick(() => {
        if (process.listenerCount("SIGTERM") === 0) process.on("SIGTERM", terminate);
      });
    } else if (isLeftToApplication) {
      // This is a repeat, or the application has finished and signals itself. Either way its own shutdown gets time to end.
      ending ??= drain()
        .then(() => sleep(CLOSE_WITHIN_MS, undefined, { ref: false }))
        .then(() => exit(registry));
    } else {
      shutDown();
    }
  };
  process.prependListener("SIGTERM", terminate);
}

/** Whether this process only has to describe its service. */
export function isDescribing(): boolean {
  return Boolean(process.env.MESH_DESCRIPTION) || process.argv[2] === "describe";
}

export async function main<Db>(registry: Registry<Db>, listen?: (address: Address) => unknown): Promise<void> {
  const command = process.argv[2];
  const file = process.env.MESH_DESCRIPTION;
  if (isDescribing()) {
    await exitOutsideSandbox(registry);
    const text = `${JSON.stringify(describe(registry), null, 2)}\n`;
    await (file ? writeFile(file, text) : new Promise((resolve) => process.stdout.write(text, resolve)));
  } else if (command === "migrate") {
    await migrate(registry);
  } else {
    // A bad setting should stop the start, and not each delivery.
    secrets();
    if (registry.options.db) registry.database();
    if (listen) {
      drainAtSignal(registry);
      await listen(address());
      return;
    }
    if (command !== undefined)
      throw new Error(`unknown argument ${JSON.stringify(command)}: give describe, migrate, or none to serve`);
    await serve(registry, address());
  }
  await exit(registry);
}
