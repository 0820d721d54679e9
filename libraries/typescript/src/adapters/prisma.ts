// The adapter for Prisma.

import type { Database } from "../database.ts";

const OPTIONS = { isolationLevel: "ReadCommitted", maxWait: 10_000 } as const;

interface Transaction {
  $queryRawUnsafe(text: string, ...values: unknown[]): PromiseLike<unknown>;
}

interface Client extends Transaction {
  $transaction: unknown;
  $disconnect(): Promise<void>;
}

/** The one overload of `$transaction` in use. */
type Interactive = <Result>(work: (db: never) => Promise<Result>, options: object) => Promise<Result>;

/** Prisma's client within a transaction, with the models and extensions of `PrismaClient`. */
export type PrismaTransaction<PrismaClient extends Client> = PrismaClient["$transaction"] extends (
  work: (db: infer Db) => never,
) => unknown
  ? Db
  : never;

/** Takes a `PrismaClient` for PostgreSQL. `tx.db` is its interactive transaction. */
export function prisma<PrismaClient extends Client>(client: PrismaClient): Database<PrismaTransaction<PrismaClient>> {
  return {
    // Prisma's own limit of five seconds would end a handler before its `timeout`.
    transaction: (work, timeout) => (client.$transaction as Interactive)(work, { ...OPTIONS, timeout }),
    query: async (db, text, values) => (await (db as Transaction).$queryRawUnsafe(text, ...values)) as never,
    close: () => client.$disconnect(),
  };
}
