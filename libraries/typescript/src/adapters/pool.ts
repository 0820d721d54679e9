// Keeps a pool of node-postgres, and the process, alive when connections break.

import type { EventEmitter } from "node:events";

type Client = EventEmitter & { release(error?: Error): void };

/**
 * A broken connection emits an error, which ends the process if nobody listens. Its user learns of it from the next query. It is
 * also released here, because Drizzle keeps a connection for ever if `begin` fails on it.
 */
export function guard(pool: EventEmitter): void {
  const [guarded, inUse] = [new WeakSet<Client>(), new WeakSet<Client>()];
  pool.on("error", () => undefined);
  pool.on("release", (_: unknown, client: Client) => inUse.delete(client));
  pool.on("acquire", (client: Client) => {
    inUse.add(client);
    if (guarded.has(client)) return;
    guarded.add(client);
    client.on("error", (error: Error) => {
      if (!inUse.has(client)) return;
      client.release(error);
      client.release = () => undefined;
    });
  });
}
