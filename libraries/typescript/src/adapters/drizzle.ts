// The adapter for Drizzle.

import { EventEmitter } from "node:events";

import { sql, type SQL } from "drizzle-orm";

import type { Client as Connection, Pool } from "../connection/driver.ts";
import { isOverridden } from "../connection/hooks.ts";
import { borrow } from "../connection/loan.ts";
import { nestCallbacks } from "../connection/nesting.ts";
import { applicationClients } from "../connection/savepoints.ts";
import type { Database } from "../database.ts";
import { checkVersions } from "../versions.ts";
import { onPool } from "./pool.ts";

checkVersions("drizzle-orm");

interface Transaction {
  execute(query: SQL): PromiseLike<unknown>;
}

interface Client<Db> {
  transaction<Result>(work: (db: Db) => Promise<Result>): Promise<Result>;
  $client: { end(): Promise<void> };
}

/** Takes a database of `drizzle-orm/node-postgres` that has a pool. `tx.db` is its transaction. */
export function drizzle<Db extends Transaction>(client: Client<Db>): Database<Db> {
  if (!(client.$client instanceof EventEmitter && "totalCount" in client.$client)) {
    throw new TypeError(
      "drizzle() needs drizzle-orm/node-postgres with a URL or a pg.Pool: one connection would mix transactions",
    );
  }
  const pool = client.$client as unknown as Pool;
  nestCallbacks(client, "transaction");
  return {
    ...onPool<Db>(
      pool,
      (connection, work, onLevel) => borrow({ pool }, connection, (run) => client.transaction(run), work, onLevel),
      () => isOverridden(client, "transaction"),
    ),
    async query(db, text, values) {
      applicationClients.set(db, (db as { session?: { client?: Connection } }).session?.client);
      const parts = values.length > 0 ? text.split(/\$(\d+)/) : [text];
      const query = sql.join(
        parts.map((part, index) => (index % 2 ? sql`${values[Number(part) - 1]}` : sql.raw(part))),
      );
      return ((await db.execute(query)) as { rows: Record<string, unknown>[] }).rows;
    },
    close: () => client.$client.end(),
  };
}
