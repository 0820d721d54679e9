// The three adapters behind one face, for adapters.test.ts.

import { PrismaPg } from "@prisma/adapter-pg";
import { sql } from "drizzle-orm";
import { drizzle as connect } from "drizzle-orm/node-postgres";
import pg from "pg";

import { drizzle } from "../src/adapters/drizzle.ts";
import { postgres } from "../src/adapters/pg.ts";
import { prisma } from "../src/adapters/prisma.ts";
import type { Database } from "../src/index.ts";
import { PrismaClient } from "./probe/prisma/client/client.ts";

type Work<Db> = (db: Db) => Promise<unknown>;

export interface Orm<Db> {
  readonly database: Database<Db>;
  /** Builds a statement, which an ORM sends only when it is awaited. */
  statement(db: Db, text: string, ...values: unknown[]): PromiseLike<unknown>;
  savepoint(db: Db, work: Work<Db>): Promise<unknown>;
  /** A transaction that the application opens itself, on the same pool. */
  own(work: Work<Db>): Promise<unknown>;
}

const erased = <Db>(orm: Orm<Db>) => orm as Orm<unknown>;

function onPg(options: pg.PoolConfig) {
  const pool = new pg.Pool(options);
  const between = async (db: pg.ClientBase, work: Work<pg.ClientBase>, [begin, keep, undo]: string[]) => {
    await db.query(`${begin}`);
    await work(db).catch((error: unknown) => db.query(`${undo}`).then(() => Promise.reject(error)));
    await db.query(`${keep}`);
  };
  return erased({
    database: postgres(pool),
    statement: (db, text, ...values) => ({ then: (ok, failed) => db.query(text, values).then(ok, failed) }),
    savepoint: (db, work) => between(db, work, ["savepoint s", "release s", "rollback to s; release s"]),
    async own(work) {
      const client = await pool.connect();
      await between(client, work, ["begin", "commit", "rollback"]).finally(() => client.release());
    },
  });
}

function onDrizzle(connection: pg.PoolConfig) {
  const client = connect({ connection });
  return erased({
    database: drizzle(client),
    // A value in a comment is bound, and has no place in the statement.
    statement: (db, text, ...values) =>
      db.execute(values.length > 0 ? sql`${sql.raw(text)} -- ${values}` : sql.raw(text)),
    savepoint: (db, work) => db.transaction(work),
    own: (work) => client.transaction(work),
  });
}

async function onPrisma(options: pg.PoolConfig) {
  const client = new PrismaClient({ adapter: new PrismaPg(options) }).$extends({});
  // The library has to find a pool that Prisma has made before.
  await client.$connect();
  return erased({
    database: prisma(client),
    statement: (db, text, ...values) => db.$executeRawUnsafe(text, ...values),
    savepoint: (db, work) => db.$transaction(work),
    own: (work) => client.$transaction(work, { maxWait: 600_000, timeout: 600_000 }),
  });
}

export const ORMS = { pg: onPg, drizzle: onDrizzle, prisma: onPrisma };
