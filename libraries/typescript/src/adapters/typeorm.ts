// The adapter for TypeORM.

import type { DataSource, EntityManager, QueryRunner } from "typeorm";

import { overlay, type Client, type Pool } from "../connection/driver.ts";
import { findHook, handlerFrames, hookFinders } from "../connection/hooks.ts";
import { joinOf } from "../connection/join.ts";
import { joinedSession } from "../connection/joined-client.ts";
import { expectBegin, nestCallbacks } from "../connection/nesting.ts";
import { readQuery, skip } from "../connection/queries.ts";
import { applicationClients } from "../connection/savepoints.ts";
import { sessionOf, type Session, type Wrap } from "../connection/session.ts";
import type { Database } from "../database.ts";
import { within } from "../deadline.ts";
import { currentHandler } from "../running.ts";
import { checkVersions } from "../versions.ts";
import { onPool, type Pooled } from "./pool.ts";
import { announcingEnd, findTransactionHook, holdBackEnd } from "./typeorm-hooks.ts";
import { holdBackMethodHooks } from "./typeorm-transactional.ts";

checkVersions("typeorm");

/** The statements with which TypeORM begins and ends a transaction. */
const FRAME = /^(START TRANSACTION|SET TRANSACTION ISOLATION LEVEL .*|COMMIT|ROLLBACK)$/;
/** Below the time in which a health check is answered. */
const INITIALIZED_WITHIN_MS = 2000;

const adapted = new WeakSet<DataSource>();

/**
 * Takes a `DataSource` of the type `postgres`, and initializes it at the first use unless you have. `tx.db` is an
 * `EntityManager` in a transaction, at the source's `isolationLevel`.
 *
 * The source's repositories work in a handler only if it has `joinPool`. An entity subscriber's `afterTransactionCommit`
 * and `afterTransactionRollback`, and the commit hooks of typeorm-transactional, wait for the handler's commit.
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

  const transaction: Database<EntityManager>["transaction"] = async (work, ...limits) => {
    const pooled = await current();
    return announcingEnd((run) => pooled.transaction(run, ...limits), work);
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
    holdBackEnd(source, runner, () => sessionOf(manager));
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

/** Each call of a repository makes a query runner. In a handler, the pool refuses or joins it. */
function adaptRunners(source: DataSource): void {
  if (adapted.has(source)) return;
  adapted.add(source);
  nestCallbacks(source.manager, "transaction");
  const create = source.createQueryRunner.bind(source);
  source.createQueryRunner = (mode) => {
    const { db, hasEnded } = currentHandler() ?? {};
    const session = sessionOf(db);
    if (!session || session.pool !== poolOf(source)) return create(mode);
    // A replica lacks the handler's rows, and its pool would refuse nothing.
    const runner = create(hasEnded ? mode : "master");
    if (joinOf(session)) {
      holdBackHooks(source, runner);
      nestAfterStart(runner);
    }
    return runner;
  };
}

/** A runner that connects after the handler's end gets an ordinary connection, and its hooks need not wait. */
function holdBackHooks(source: DataSource, runner: QueryRunner): void {
  const connect = runner.connect.bind(runner);
  let session: Session<unknown> | undefined;
  runner.connect = async () => {
    const client: Client = await connect();
    session = joinedSession(client);
    if (session) holdBackMethodHooks(source, session);
    return client;
  };
  holdBackEnd(source, runner, () => session);
}

/** Puts the code after `startTransaction` into that transaction, such as the entity subscribers of a `save`. */
function nestAfterStart(runner: QueryRunner): void {
  const start = runner.startTransaction.bind(runner);
  // Until the runner's function has awaited something, it shares its context with its caller's other branches.
  queueMicrotask(() => {
    runner.startTransaction = (level) => {
      if (!runner.isTransactionActive) expectBegin();
      return start(level);
    };
  });
}
