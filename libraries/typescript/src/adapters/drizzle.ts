// The adapter for Drizzle.

import { EventEmitter } from "node:events";

import { sql, type SQL } from "drizzle-orm";

import type { Database } from "../database.ts";
import { guard } from "./pool.ts";

interface Transaction {
  execute(query: SQL): PromiseLike<unknown>;
}

interface Client<Db> {
  transaction<Result>(
    work: (db: Db) => Promise<Result>,
    options: { isolationLevel: "read committed" },
  ): Promise<Result>;
  $client: { end(): Promise<void> };
}

/** Takes a database of `drizzle-orm/node-postgres` that has a pool. `tx.db` is its transaction. */
export function drizzle<Db extends Transaction>(client: Client<Db>): Database<Db> {
  if (!(client.$client instanceof EventEmitter && "totalCount" in client.$client)) {
    throw new TypeError(
      "drizzle() needs drizzle-orm/node-postgres with a URL or a pg.Pool: one connection would mix transactions",
    );
  }
  guard(client.$client);
  return {
    transaction: (work) => client.transaction(work, { isolationLevel: "read committed" }),
    async query(db, text, values) {
      const parts = values.length > 0 ? text.split(/\$(\d+)/) : [text];
      const query = sql.join(
        parts.map((part, index) => (index % 2 ? sql`${values[Number(part) - 1]}` : sql.raw(part))),
      );
      return ((await db.execute(query)) as { rows: Record<string, unknown>[] }).rows;
    },
    close: () => client.$client.end(),
  };
}
