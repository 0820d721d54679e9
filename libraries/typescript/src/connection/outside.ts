// Connects beside a pool, for questions that must not wait behind its work or use its silent connections.

import { within } from "../deadline.ts";
import { serverError } from "../failure.ts";
import type { Client, Pool } from "./driver.ts";

/** Connects as the pool would. End with `hangUp`. */
export async function logIn(pool: Pool, withinMs: number): Promise<Client> {
  const client = new pool.Client(pool.options).on("error", () => undefined);
  const connecting = client.connect().then(() => true);
  try {
    if (await within(withinMs, connecting)) return client;
    throw new Error("the server is silent");
  } catch (error) {
    hangUp(client);
    throw error;
  }
}

/** Closes a connection without waiting for the other side, which may never answer. */
export function hangUp(client: Client): void {
  client.end().catch(() => undefined);
  client.connection?.stream.destroy();
}

/** Whether a server or a pooler has no room. PgBouncer gives all its errors one code, so the message decides. */
export function isFull(error: unknown): boolean {
  const { code, message = "" } = serverError(error) ?? {};
  return code === "53300" || /query_wait_timeout|no more connections allowed/.test(message);
}
