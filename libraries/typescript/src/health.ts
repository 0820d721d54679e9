// Tells the sidecar whether this program can work.

import type { Database, Query } from "./database.ts";
import { within } from "./deadline.ts";
import { reasonOf, serverError } from "./failure.ts";
import type { Registry } from "./registry.ts";
import { checkSandbox, OutsideSandbox } from "./sandbox.ts";

const ANSWER_WITHIN_MS = 2800;

const STATE = `select pg_is_in_recovery()::text as is_standby, current_setting('transaction_read_only') as read_only,
                      (select name from mesh.service) as owner`;

/** The database answers, but it is not one on which the service can work. */
class Unfit extends Error {}

async function check(service: string, query: Query): Promise<void> {
  await checkSandbox(query);
  const address = "give the program the same database as its sidecar, in MESH_DATABASE_URL";
  const unmigrated = `the database has no schema mesh: ${address}, or run \`meshctl sidecar ${service} migrate\``;
  const [state] = await query(STATE).catch((error: unknown) => {
    const code = serverError(error)?.code;
    if (code === "42501") throw new Unfit(`${reasonOf(error)}: grant the program's role the rights of its sidecar's`);
    throw code === "42P01" || code === "3F000" ? new Unfit(unmigrated) : error;
  });
  if (state?.is_standby === "true") throw new Unfit("the server is a read-only standby: connect to the primary");
  if (state?.read_only === "on") {
    throw new Unfit("the database is read-only: connect to the primary, or turn default_transaction_read_only off");
  }
  if (!state?.owner) throw new Unfit(unmigrated);
  if (state.owner !== service) throw new Unfit(`the database belongs to the service ${state.owner}: ${address}`);
}

/** The adapters whose check is still waiting for a transaction. More checks would only lengthen their pool's queue. */
const waiting = new WeakSet<object>();

async function inspect<Db>(database: Database<Db>, service: string): Promise<void> {
  if (database.inspect) return database.inspect((query) => check(service, query));
  if (waiting.has(database)) return;
  waiting.add(database);
  const run = () => database.transaction((db) => check(service, (text) => database.query(db, text, [])), 10_000);
  try {
    // The first failure may be that of a connection which was reset while it was idle.
    await run().catch(run);
  } finally {
    waiting.delete(database);
  }
}

/**
 * Why the program cannot work, and the remedy. A check that gets no turn in time shows only that the database is busy.
 */
export async function whyUnready<Db>(registry: Registry<Db>): Promise<string | undefined> {
  if (!registry.options.db) return undefined;
  try {
    await within(ANSWER_WITHIN_MS, inspect(registry.database(), registry.service));
    return undefined;
  } catch (error) {
    if (error instanceof Unfit || error instanceof OutsideSandbox) return error.message;
    const reason = reasonOf(error);
    const remedy = /certificate|SSL|TLS|encryption/.test(reason)
      ? "give the program its sidecar's TLS settings, and make a pool of your own with `poolOptions` of sagamesh/pg"
      : "check the server, and the program's MESH_DATABASE_URL";
    return `the program cannot connect to its database (${reason}): ${remedy}`;
  }
}

/** Tells the sidecar how many transactions the program can have at once. */
export function poolHeader<Db>(registry: Registry<Db>): Record<string, string> {
  const pool = registry.options.db && registry.database().poolUse?.();
  return pool ? { "mesh-pool": `${pool.used}/${pool.most}` } : {};
}
