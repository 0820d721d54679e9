// The adapter for Prisma 8, whose client shares no interface with that of earlier versions.

import { overlay, type Client as Connection, type Pool } from "../connection/driver.ts";
import { findHook, hookFinders, ownListener, wrappedMethods } from "../connection/hooks.ts";
import { allowLoans, borrow, poolUsedBy } from "../connection/loan.ts";
import { nestCallbacks } from "../connection/nesting.ts";
import { withOverflows } from "../connection/overflow.ts";
import { readQuery, skip } from "../connection/queries.ts";
import { applicationClients } from "../connection/savepoints.ts";
import type { Wrap } from "../connection/session.ts";
import type { Database } from "../database.ts";
import { onPool, type Pooled } from "./pool.ts";
import { followClaims, isClaim } from "./prisma-claims.ts";

/** A client of `@prisma/orm-postgres/runtime`. */
export interface Prisma8Client<Db> {
  transaction<Result>(work: (db: Db) => PromiseLike<Result>, options: { timeout: null }): Promise<Result>;
  readonly stack: object;
  close(): Promise<void>;
}

/** The client or one of its transactions. */
interface Queryable {
  readonly raw: { sql(strings: string[], ...values: unknown[]): { affectedCount(): { build(): unknown } } };
  query(plan: unknown): PromiseLike<Record<string, unknown>[]>;
}

interface Stack {
  readonly driver: { create(): { connect(binding: { kind: "pgPool"; pool: Pool }): Promise<void> } };
}

/** Prisma sends this with its `DateStyle` whenever it takes a connection from a pool that it has not made. */
const SESSION_SETTING = "SELECT set_config($1, $2, false)";

const adapted = new WeakSet<Pool>();

export function prisma8<Db>(client: Prisma8Client<Db>): Database<Db> {
  nestCallbacks(client, "transaction");
  const original = client.transaction;
  const begin = <Result>(work: (db: Db) => Promise<Result>) => client.transaction(work, { timeout: null });
  const connections = new WeakMap<object, Connection>();
  let found: { pool: Pool; pooled: Pooled<Db> } | undefined;

  const attach = async () => {
    const pool = await adaptPool(client);
    const wrap: Wrap<Db> = (connection, work, onLevel) =>
      borrow({ pool }, connection, begin, (db: Db) => (connections.set(db as object, connection), work(db)), onLevel);
    found = { pool, pooled: onPool(pool, wrap, () => client.transaction !== original) };
    return { ...found.pooled, claimant: followClaims(pool) };
  };
  let attached: ReturnType<typeof attach> | undefined;
  const current = () => (attached = attached?.catch(attach) ?? attach());

  const transaction: Database<Db>["transaction"] = async (...args) => (await current()).transaction(...args);
  hookFinders.set(transaction, () => (found ? findHook(found.pooled) : null));
  return {
    transaction,
    inspect: async (check) => (await current()).inspect(check),
    poolUse: () => found?.pooled.poolUse(),
    async query(db, text, values) {
      const connection = connections.get(db as object);
      if (connection) return (await connection.query(text, values)).rows;
      const claimant = isClaim(text) ? (await current()).claimant : undefined;
      const rows = await send(db, text, values);
      if (claimant) applicationClients.set(db as object, claimant(rows[0]?.result));
      return rows;
    },
    async close() {
      await client.close();
      if (found && !found.pool.ending) await found.pool.end();
    },
  };
}

/** A plan that declares no columns returns its rows as the server has sent them. */
async function send(db: unknown, text: string, values: string[] = []): Promise<Record<string, unknown>[]> {
  const queryable = db as Queryable;
  const parts = values.length > 0 ? text.split(/\$(\d+)/) : [text];
  const strings = parts.filter((_, index) => index % 2 === 0);
  const bound = parts.filter((_, index) => index % 2 === 1).map((number) => values[Number(number) - 1]);
  const statement = queryable.raw.sql(Object.assign(strings, { raw: strings }), ...bound);
  return queryable.query(statement.affectedCount().build());
}

/** Finds the client's pool, and prepares it for handing out the connections of handlers. */
async function adaptPool<Db>(client: Prisma8Client<Db>): Promise<Pool> {
  // Only Prisma 8 requires the package, and a bundler accepts a missing one if its import has a `catch`.
  const { default: pg } = await import("pg").catch((cause: unknown) => {
    throw new Error("Prisma 8 needs the package pg", { cause });
  });
  // The first statement also makes Prisma verify its contract through the pool, which a handler could not do.
  const pool = await poolUsedBy(pg.Pool.prototype as unknown as Pool, () => send(client, "select 1"));
  if (!pool) throw new TypeError("prisma() needs a client with a URL or a pg.Pool: one connection would mix transactions");

  // Prisma notes each connection's last use in a listener. A second driver shows which listener that is.
  const unused = new pg.Pool() as unknown as Pool;
  await (client.stack as Stack).driver.create().connect({ kind: "pgPool", pool: unused });
  const sources = unused.listeners("release").map(String);
  const listeners = pool.listeners("release").filter((listener) => sources.includes(String(listener)));
  if (!adapted.has(pool)) presentAsUsed(pool, listeners.map(ownListener));
  adapted.add(pool);
  return pool;
}

/**
 * Prisma takes a handler's connection for one that it has never seen. It would test or discard that connection, add
 * listeners that stay for ever, and change the session, which no batch allows.
 */
function presentAsUsed(pool: Pool, onRelease: ((error: undefined, client: Connection) => void)[]): void {
  const present = (client: Connection) => {
    if (withOverflows(pool).some(({ _clients }) => _clients.includes(client))) return client;
    const presented: Connection = overlay(client, {
      on(name, listener) {
        if (name !== "error" && name !== "end") client.on(name as string, listener as () => void);
        return presented;
      },
      query(...args) {
        const { text, values } = readQuery(args);
        return text === SESSION_SETTING && values?.[0] === "DateStyle" ? skip(args) : client.query(...args);
      },
    });
    for (const listener of onRelease) listener(undefined, presented);
    return presented;
  };
  // The wrapper for loans has to be the inner one.
  allowLoans(pool);
  const { connect } = pool;
  pool.connect = function (this: Pool, ...args) {
    return args.length > 0 ? connect.apply(this, args) : connect.call(this).then(present);
  };
  wrappedMethods.set(pool.connect, connect);
}
