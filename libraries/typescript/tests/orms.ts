// The adapters behind one face.

import { createRequire, registerHooks } from "node:module";

import { PrismaPg } from "@prisma/adapter-pg";
import { sql } from "drizzle-orm";
import { drizzle as connect } from "drizzle-orm/node-postgres";
import pg from "pg";
import { DataSource } from "typeorm";

import { drizzle } from "../src/adapters/drizzle.ts";
import { postgres } from "../src/adapters/pg.ts";
import { prisma } from "../src/adapters/prisma.ts";
import { typeorm } from "../src/adapters/typeorm.ts";
import type { Database } from "../src/index.ts";
import { PrismaClient } from "./probe/prisma/client/client.ts";

type Source = pg.PoolConfig | pg.Pool;
type Level = "read committed" | "serializable";
type Work<Db> = (db: Db) => Promise<unknown>;

export interface Orm<Db> {
  readonly database: Database<Db>;
  /** The application's own pool or client, which takes a `statement` as a transaction does. */
  readonly client: Db;
  /** The object and the name of the method that an application wraps to hook into transactions. */
  readonly transactionMethod: readonly [object, string];
  /** Builds a statement, which an ORM sends only when it is awaited. */
  statement(db: Db, text: string, ...values: unknown[]): PromiseLike<unknown>;
  savepoint(db: Db, work: Work<Db>): Promise<unknown>;
  /** A transaction that the application opens itself, on the same pool. */
  own(work: Work<Db>, level?: Level): Promise<unknown>;
}

const PRISMA_LEVELS = { "read committed": "ReadCommitted", serializable: "Serializable" } as const;

const TYPEORM_LEVELS = { "read committed": "READ COMMITTED", serializable: "SERIALIZABLE" } as const;

const erased = <Db>(orm: Orm<Db>) => orm as Orm<unknown>;

function onPg(source: Source) {
  const pool = source instanceof pg.Pool ? source : new pg.Pool(source);
  const database = postgres(pool);
  const between = async (db: pg.ClientBase, work: Work<pg.ClientBase>, [begin, keep, undo]: string[]) => {
    await db.query(`${begin}`);
    await work(db).catch((error: unknown) => db.query(`${undo}`).then(() => Promise.reject(error)));
    await db.query(`${keep}`);
  };
  return erased({
    database,
    client: pool as unknown as pg.ClientBase,
    transactionMethod: [database, "transaction"],
    statement: (db, text, ...values) => ({ then: (ok, failed) => db.query(text, values).then(ok, failed) }),
    savepoint: (db, work) => between(db, work, ["savepoint s", "release s", "rollback to s; release s"]),
    async own(work, level) {
      const client = await pool.connect();
      const begin = level ? `begin isolation level ${level}` : "begin";
      await between(client, work, [begin, "commit", "rollback"]).finally(() => client.release());
    },
  });
}

function onDrizzle(source: Source) {
  const client = source instanceof pg.Pool ? connect(source) : connect({ connection: source });
  return erased({
    database: drizzle(client),
    client: client as never,
    transactionMethod: [client, "transaction"],
    // A value in a comment is bound, and has no place in the statement.
    statement: (db, text, ...values) =>
      db.execute(values.length > 0 ? sql`${sql.raw(text)} -- ${values}` : sql.raw(text)),
    savepoint: (db, work) => db.transaction(work),
    own: (work, isolationLevel) => client.transaction(work, isolationLevel && { isolationLevel }),
  });
}

/** Drizzle 1.0 is installed under another name, so a second copy of the adapter is pointed to that. */
async function onDrizzle1(source: Source) {
  const hooks = registerHooks({
    resolve: (name, context, next) => next(name === "drizzle-orm" ? "drizzle-orm-1" : name, context),
  });
  const copy = "../src/adapters/drizzle.ts?1.0";
  type Adapter = { drizzle<Db>(client: { transaction(work: (db: Db) => Promise<unknown>): unknown }): Database<Db> };
  const adapter: Adapter = await import(copy).finally(() => hooks.deregister());
  const { sql } = await import("drizzle-orm-1");
  const { drizzle: connect } = await import("drizzle-orm-1/node-postgres");
  const client = connect({ client: source instanceof pg.Pool ? source : new pg.Pool(source) });
  return erased({
    database: adapter.drizzle(client),
    client: client as never,
    transactionMethod: [client, "transaction"],
    statement: (db, text, ...values) =>
      db.execute(values.length > 0 ? sql`${sql.raw(text)} -- ${values}` : sql.raw(text)),
    savepoint: (db, work) => db.transaction(work),
    own: (work, isolationLevel) => client.transaction(work, isolationLevel && { isolationLevel }),
  });
}

async function onPrisma8(source: Source) {
  const { connect } = await import("./prisma8.ts");
  const { client, database } = connect(source instanceof pg.Pool ? source : new pg.Pool(source));
  await database.inspect?.(async () => undefined);
  return erased({
    database,
    client: client as never,
    transactionMethod: [client, "transaction"],
    statement(db, text, ...values) {
      const strings = values.length > 0 ? [`${text} -- `, ...values.map(() => " ")] : [text];
      const statement = db.raw.sql(Object.assign(strings, { raw: strings }), ...(values as number[]));
      return { then: (ok, failed) => db.execute(statement.affectedCount().build()).then(ok, failed) };
    },
    savepoint: (db, work) => db.transaction(work),
    own: (work, level) => client.transaction(work, { isolationLevel: level && PRISMA_LEVELS[level] }),
  });
}

async function onPrisma(source: Source) {
  const client = new PrismaClient({ adapter: new PrismaPg(source) }).$extends({});
  // The library has to find a pool that Prisma has made before.
  await client.$connect();
  const database = prisma(client);
  // The sidecar's health check does this before any list comes.
  await database.inspect?.(async () => undefined);
  return erased({
    database,
    client,
    transactionMethod: [client, "$transaction"],
    statement: (db, text, ...values) => db.$executeRawUnsafe(text, ...values),
    savepoint: (db, work) => db.$transaction(work),
    own: (work, level) =>
      client.$transaction(work, { maxWait: 600_000, timeout: 600_000, isolationLevel: level && PRISMA_LEVELS[level] }),
  });
}

async function onTypeorm(source: Source) {
  const pool = source instanceof pg.Pool ? source : new pg.Pool(source);
  // TypeORM takes no pool, only the package that makes one.
  function Pool() {
    return pool;
  }
  const client = await new DataSource({ type: "postgres", driver: { Pool } }).initialize();
  const database = typeorm(client);
  return erased({
    database,
    client: client.manager,
    transactionMethod: [database, "transaction"],
    statement: (db, text, ...values) => ({ then: (ok, failed) => db.query(text, values).then(ok, failed) }),
    savepoint: (db, work) => db.transaction(work),
    own: (work, level) => (level ? client.transaction(TYPEORM_LEVELS[level], work) : client.transaction(work)),
  });
}

export const ORMS = { pg: onPg, drizzle: onDrizzle, prisma: onPrisma, typeorm: onTypeorm };

/** Prisma 8 needs node-postgres 8.22, and `cargo xtask oldest` installs an older one. */
export const HAS_PRISMA_8 = Number(createRequire(import.meta.url)("pg/package.json").version.split(".")[1]) >= 22;

/** With the other major versions, for the tests that depend on how an ORM uses its pool. They take long to load. */
export const ALL_ORMS = { ...ORMS, drizzle1: onDrizzle1, ...(HAS_PRISMA_8 && { prisma8: onPrisma8 }) };
