// The adapter for TypeORM.

import type { DataSource, EntityManager } from "typeorm";

import { overlay, type Client, type Pool } from "../connection/driver.ts";
import { hostOf } from "../connection/guests.ts";
import { findHook, handlerFrames, hookFinders } from "../connection/hooks.ts";
import { readQuery, skip } from "../connection/queries.ts";
import { applicationClients } from "../connection/savepoints.ts";
import { sessionOf, type Wrap } from "../connection/session.ts";
import type { Database } from "../database.ts";
import { within } from "../deadline.ts";
import { running } from "../running.ts";
import { onPool, type Pooled } from "./pool.ts";
import { announcingEnd, findTransactionHook, holdBackEnd } from "./typeorm-hooks.ts";

/** The statements with which TypeORM begins and ends a transaction. */
const FRAME = /^(START TRANSACTION|SET TRANSACTION ISOLATION LEVEL .*|COMMIT|ROLLBACK)$/;
/** Below the time in which a health check is answered. */
const INITIALIZED_WITHIN_MS = 2000;

const adapted = new WeakSet<DataSource>();

/**
 * Takes a `DataSource` of the type `postgres`, and initializes it at the first use unless you have. `tx.db` is an
 * `EntityManager` in a transaction, at the source's `isolationLevel`.
 *
 * Inside a handler, the source's repositories and entity subscribers join that transaction. A subscriber's
 * `afterTransactionCommit` or `afterTransactionRollback` waits until it has ended.
 */
export function typeorm(source: DataSource): Database<EntityManager> {
  if (source.options.type !== "postgres") {
    throw new TypeError(`typeorm() needs a DataSource of the type postgres, not ${source.options.type}`);
  }
  adaptRunners(source);
  let attached: { pool: Pool; pooled: Pooled<EntityManager> } | undefined;
  let initializing: Promise<unknown> | undefined;

  /** A source that is destroyed and initialized again has a new pool. */
  const attach = () => {
    const pool = poolOf(source);
    if (source.isInitialized && pool && pool !== attached?.pool) attached = { pool, pooled: onPool(pool, wrap(source)) };
    return attached?.pooled;
  };
  const current = async () => {
    // Once the application has destroyed its source, a late request must not open it again.
    if (!attached && !source.isInitialized) {
      initializing ??= source.initialize().finally(() => (initializing = undefined));
    }
    await initializing;
    return attach() as Pooled<EntityManager>;
  };
  attach();

  const transaction: Database<EntityManager>["transaction"] = async (work, timeoutMs) => {
    const pooled = await current();
    return announcingEnd((run) => pooled.transaction(run, timeoutMs), work);
  };
  hookFinders.set(transaction, () => (attached ? (findTransactionHook(source) ?? findHook(attached.pooled)) : null));
  return {
    transaction,
    query,
    async inspect(check) {
      const pooled = await within(INITIALIZED_WITHIN_MS, current());
      if (!pooled) throw new Error("its DataSource is not initialized yet");
      return pooled.inspect(check);
    },
    poolUse: () => attached?.pooled.poolUse(),
    async close() {
      if (source.isInitialized) await source.destroy();
    },
  };
}

function poolOf(source: DataSource): Pool | undefined {
  return (source.driver as { master?: Pool }).master;
}

/** Goes past TypeORM where it can, because its logger would print the bodies of events. */
async function query(db: EntityManager, text: string, values: string[]): Promise<Record<string, unknown>[]> {
  const runner = db.queryRunner;
  if (!runner || runner.isReleased) return db.query(text, values);
  const client: Client = await runner.connect();
  applicationClients.set(db, client);
  return (await client.query(text, values)).rows;
}

/** Makes managers on a connection that is in a transaction already. TypeORM's own begin and commit are not sent. */
function wrap(source: DataSource): Wrap<EntityManager> {
  return (client, work, onLevel) => {
    const { isolationLevel } = source.options as { isolationLevel?: string };
    if (isolationLevel) onLevel?.(isolationLevel.toLowerCase());

    let isHandling = false;
    let hasEnded = false;
    const isFrame = (args: unknown[]) => !isHandling && !hasEnded && FRAME.test(readQuery(args).text ?? "");
    const connection = overlay(client, { query: (...args) => (isFrame(args) ? skip(args) : client.query(...args)) });
    const runner = source.driver.createQueryRunner("master");
    runner.connect = async () => connection;
    const manager = source.createEntityManager(runner);
    holdBackEnd(source, runner, async () => sessionOf(manager));
    // Subscribers then see one transaction for each handler, and can write until it commits.
    handlerFrames.set(manager, (handle) =>
      manager.transaction(async () => {
        isHandling = true;
        try {
          return await handle();
        } finally {
          isHandling = false;
        }
      }),
    );
    return work(manager).finally(() => (hasEnded = true));
  };
}

/** Each call of a repository makes a query runner. In a handler, the pool gives that the handler's connection. */
function adaptRunners(source: DataSource): void {
  if (adapted.has(source)) return;
  adapted.add(source);
  const create = source.createQueryRunner.bind(source);
  source.createQueryRunner = (mode) => {
    const guests = running.getStore()?.guests;
    if (!guests || guests.session.pool !== poolOf(source)) return create(mode);
    // A replica lacks the handler's rows.
    const runner = create("master");
    holdBackEnd(source, runner, async () => hostOf(await runner.connect()));
    return runner;
  };
}
