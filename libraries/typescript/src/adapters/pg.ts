// The adapter for node-postgres.

import pg from "pg";

import type { Client, Pool } from "../connection/driver.ts";
import { applicationClients } from "../connection/savepoints.ts";
import type { Database } from "../database.ts";
import { readingPassword } from "./password-file.ts";
import { onPool } from "./pool.ts";
import { clientWith, splitTls } from "./tls.ts";

/**
 * The first transaction on a new connection costs the server ten times as much as a later one, so the library's own
 * pool keeps two. A pool of the application stays as it is: the library cannot repeat the application's statements if
 * a firewall has forgotten their connection.
 */
const WARM = { min: 2, allowExitOnIdle: true };

/**
 * The options for a pool with the sidecar's TLS settings. Those come from the URL and the `PGSSL` variables, which
 * node-postgres on its own reads differently. A CA file replaces the public authorities. Each connection reads the
 * URL's `password_file`, if it has one. The pool has 16 connections, unless mesh.toml sets `connections`.
 *
 * Pass the options to `new pg.Pool`, to Drizzle as `connection`, or to `new PrismaPg`.
 */
export function poolOptions(url: string): pg.PoolConfig {
  const { url: connectionString, tls } = splitTls(url, process.env);
  const isPlain = tls.mode === "disable";
  const Client = readingPassword(url, isPlain ? undefined : clientWith(tls));
  return { connectionString, max: poolSize(), ssl: !isPlain, ...(Client && { Client }) };
}

function poolSize(): number {
  const size = process.env.SAGAMESH_POOL_SIZE || "16";
  if (/^[1-9]\d*$/.test(size)) return Number(size);
  throw new RangeError(`SAGAMESH_POOL_SIZE is ${JSON.stringify(size)}, and must be a whole number above 0`);
}

/** Takes a pool, or a URL for which it makes one with `poolOptions`. `tx.db` is a client in a transaction. */
export function postgres(source: pg.Pool | string): Database<pg.ClientBase> {
  const pool = typeof source === "string" ? new pg.Pool({ ...poolOptions(source), ...WARM }) : source;
  return {
    ...onPool<pg.ClientBase>(pool as unknown as Pool, (client, work) => work(client as unknown as pg.ClientBase)),
    async query(db, text, values) {
      applicationClients.set(db, db as unknown as Client);
      return (await db.query(text, values)).rows;
    },
    close: () => pool.end(),
  };
}
