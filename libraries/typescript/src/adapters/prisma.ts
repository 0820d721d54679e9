// The adapter for Prisma.

import { EventEmitter } from "node:events";

import type { Client as Connection, Pool } from "../connection/driver.ts";
import { findHook, hookFinders, isOverridden } from "../connection/hooks.ts";
import { allowLoans, borrow, type Loan } from "../connection/loan.ts";
import { nestCallbacks } from "../connection/nesting.ts";
import { applicationClients } from "../connection/savepoints.ts";
import { sessionOf, type Wrap } from "../connection/session.ts";
import type { Database } from "../database.ts";
import { FOREVER_MS } from "../deadline.ts";
import { checkVersions } from "../versions.ts";
import { onPool, type Pooled } from "./pool.ts";
import { followClaims, isClaim } from "./prisma-claims.ts";
import { refuseOtherRequests, separateRequests } from "./prisma-requests.ts";
import { prisma8, type Prisma8Client } from "./prisma8.ts";

checkVersions("@prisma/adapter-pg", "@prisma/client", "@prisma/orm-postgres");

interface Transaction {
  $queryRawUnsafe(text: string, ...values: unknown[]): PromiseLike<unknown>;
}

interface Client extends Transaction {
  $transaction: unknown;
  $disconnect(): Promise<void>;
}

/** The one overload of `$transaction` in use. */
type Interactive<Db> = <Result>(work: (db: Db) => Promise<Result>, options: object) => Promise<Result>;

/** `PrismaPg` of @prisma/adapter-pg. */
interface Driver {
  readonly adapterName: string;
  readonly externalPool?: Pool | null;
  connect(): Promise<{ underlyingDriver(): Pool }>;
}

/** Prisma's client within a transaction, with the models and extensions of `PrismaClient`. */
export type PrismaTransaction<PrismaClient extends Client> = PrismaClient["$transaction"] extends (
  work: (db: infer Db) => never,
) => unknown
  ? Db
  : never;

/** The client's `PrismaPg`, unless it has another driver or the Rust engine of Prisma 6. */
function driverOf(client: Client): Driver | undefined {
  const { _engine, _engineConfig } = client as { _engine?: { name?: string }; _engineConfig?: { adapter?: Driver } };
  const driver = _engineConfig?.adapter;
  return _engine?.name === "ClientEngine" && driver?.adapterName === "@prisma/adapter-pg" ? driver : undefined;
}

/**
 * Finds the pool that Prisma has made for itself: it is the one that takes a loan. No connection is opened for that.
 */
async function findPool(driver: Driver, begin: (work: () => Promise<void>) => Promise<void>): Promise<Pool> {
  const unused = (await driver.connect()).underlyingDriver();
  allowLoans(Object.getPrototypeOf(unused) as Pool);
  const loan: Loan = {};
  const nothing = Object.assign(new EventEmitter(), { release: () => undefined }) as unknown as Connection;
  await borrow<void, void>(loan, nothing, begin, async () => undefined);
  return loan.pool as Pool;
}

/**
 * Takes a client of Prisma 8, from `@prisma/orm-postgres/runtime`, that has a URL or a pool. `tx.db` is its transaction,
 * whose timeout the library sets. It has the `isolationLevel` of the client's `transactionOptions`, or else that of the
 * connection.
 */
export function prisma<Db>(client: Prisma8Client<Db>): Database<Db>;
/**
 * Takes a `PrismaClient` of Prisma 7, with `@prisma/adapter-pg`. `tx.db` is its interactive transaction, whose timeout
 * the library sets. It has the `isolationLevel` of the client's `transactionOptions`, or else that of the connection.
 * See `ServiceOptions.db` for other drivers.
 */
export function prisma<PrismaClient extends Client>(client: PrismaClient): Database<PrismaTransaction<PrismaClient>>;
export function prisma(client: Client | Prisma8Client<unknown>): Database<unknown> {
  return "$transaction" in client ? prisma7(client) : prisma8(client);
}

function prisma7<PrismaClient extends Client>(client: PrismaClient): Database<PrismaTransaction<PrismaClient>> {
  type Db = PrismaTransaction<PrismaClient>;
  const interact = <Result>(work: (db: Db) => Promise<Result>, maxWait = FOREVER_MS, timeout = FOREVER_MS) =>
    (client.$transaction as Interactive<Db>)(work, { maxWait, timeout });
  const plain: Database<Db> = {
    // Prisma's own limit of five seconds would end a handler before its `timeout`.
    transaction: (work, timeoutMs) =>
      interact((db) => refuseOtherRequests(db as object).then(() => work(db)), 10_000, timeoutMs),
    query: async (db, text, values) => (await (db as Transaction).$queryRawUnsafe(text, ...values)) as never,
    close: () => client.$disconnect(),
  };
  separateRequests(client);
  const driver = driverOf(client);
  if (!driver) return plain;

  nestCallbacks(client, "$transaction");
  const isWrapped = () => isOverridden(client, "$transaction");
  let pooled: Pooled<Db> | undefined;
  const attach = async () => {
    const pool = driver.externalPool ?? (await findPool(driver, interact));
    const wrap: Wrap<Db> = (connection, work, onLevel) => borrow({ pool }, connection, interact, work, onLevel);
    pooled = onPool<Db>(pool, wrap, isWrapped);
    return { ...pooled, pool, claimant: followClaims(pool) };
  };
  let attached: ReturnType<typeof attach> | undefined;
  // After `$disconnect`, Prisma makes a new pool.
  const current = () => {
    attached = attached ? attached.then((known) => (known.pool.ending ? attach() : known), attach) : attach();
    return attached;
  };
  const transaction: Database<Db>["transaction"] = async (...args) => (await current()).transaction(...args);
  // Until the first transaction or health check has found the pool, its hooks are unknown.
  hookFinders.set(transaction, () => (pooled ? findHook(pooled) : null));
  return {
    ...plain,
    transaction,
    inspect: async (check) => (await current()).inspect(check),
    poolUse: () => pooled?.poolUse(),
    async query(db, text, values) {
      if (sessionOf(db) || !isClaim(text)) return plain.query(db, text, values);
      const { claimant } = await current();
      const rows = await plain.query(db, text, values);
      applicationClients.set(db as object, claimant(rows[0]?.result));
      return rows;
    },
  };
}
