// The adapter for node-postgres.

import pg from "pg";

import type { Database } from "../database.ts";
import { guard } from "./pool.ts";

/** Takes a pool, or a URL for which it makes one of 16 connections. `tx.db` is a client in a transaction. */
export function postgres(source: pg.Pool | string): Database<pg.ClientBase> {
  const pool =
    typeof source === "string"
      ? new pg.Pool({ connectionString: source, max: 16, connectionTimeoutMillis: 10_000 })
      : source;
  guard(pool);
  return {
    async transaction(work) {
      const client = await pool.connect();
      let isBroken = false;
      try {
        await client.query("begin isolation level read committed");
        const result = await work(client);
        // PostgreSQL answers the commit of a failed transaction with a rollback, and no error.
        const { command } = await client.query("commit");
        if (command === "COMMIT") return result;
        throw Object.assign(new Error("the transaction had failed"), { severity: "ERROR", code: "25P02" });
      } catch (error) {
        await client.query("rollback").catch(() => (isBroken = true));
        throw error;
      } finally {
        client.release(isBroken);
      }
    },
    query: async (db, text, values) => (await db.query(text, values)).rows,
    close: () => pool.end(),
  };
}
