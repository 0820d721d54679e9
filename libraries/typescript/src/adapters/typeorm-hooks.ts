// Tells TypeORM's entity subscribers how a transaction has ended, once that is known.
//
// Inside a handler, TypeORM's commit is no real one. A subscriber that acted on it, by sending a mail for example,
// would act on rows that may still be rolled back.

import type { DataSource, QueryRunner } from "typeorm";

import type { Hook } from "../connection/hooks.ts";
import { joinOf } from "../connection/join.ts";
import { sessionOf, type Session } from "../connection/session.ts";
import { Outage } from "../failure.ts";
import { copyForLog } from "../report.ts";
import { outsideTransaction } from "../running.ts";

const HOOKS = [
  "beforeTransactionStart",
  "afterTransactionStart",
  "beforeTransactionCommit",
  "afterTransactionCommit",
  "beforeTransactionRollback",
  "afterTransactionRollback",
] as const;

/** A commit whose connection breaks may have succeeded. TypeORM itself calls no hook then. */
type End = "committed" | "rolled back" | "unknown";
type Announce = (end: End) => Promise<void>;

/** By session, the announcements that wait for its end, and then that end. */
const ends = new WeakMap<object, Announce[] | End>();

/** A batch would announce a rollback to handlers that succeed alone. */
export function findTransactionHook({ subscribers }: DataSource): Hook {
  const hook = HOOKS.find((name) => subscribers.some((subscriber) => subscriber[name]));
  return hook && `an entity subscriber has \`${hook}\``;
}

/** Runs `work` in a transaction of the library, and then makes the announcements that were held back. */
export async function announcingEnd<Db, Result>(
  transaction: (work: (db: Db) => Promise<Result>) => Promise<Result>,
  work: (db: Db) => Promise<Result>,
): Promise<Result> {
  const waiting: Announce[] = [];
  let session: object | undefined;
  let end = "rolled back" as End;
  try {
    const result = await transaction(async (db) => {
      session = sessionOf(db) as object;
      ends.set(session, waiting);
      const result = await work(db);
      end = "unknown";
      return result;
    });
    end = "committed";
    return result;
  } catch (error) {
    if (!(error instanceof Outage)) end = "rolled back";
    throw error;
  } finally {
    if (session) ends.set(session, end);
    for (const announce of waiting) await announce(end);
  }
}

/**
 * Marks the current place in a handler's transaction. The result makes an announcement once that transaction has ended,
 * which learns what has become of this place.
 */
export function afterEnd(session: Session<unknown>): (announce: Announce) => Promise<void> {
  const isUndone = joinOf(session)?.mark();
  return async (announce) => {
    const announceHere: Announce = (end) => announce(isUndone?.() ? "rolled back" : end);
    const state = ends.get(session) ?? "unknown";
    if (Array.isArray(state)) state.push(announceHere);
    else await announceHere(state);
  };
}

/** Holds back the end of the runner's outermost transaction, if `findSession` finds that it is part of a handler's. */
export function holdBackEnd<Db>(source: DataSource, runner: QueryRunner, findSession: () => Session<Db> | undefined): void {
  if (!findTransactionHook(source)) return;
  const { broadcaster } = runner;
  const broadcast = broadcaster.broadcast.bind(broadcaster);
  broadcaster.broadcast = async (event, ...args) => {
    const isCommit = event === "AfterTransactionCommit";
    const isEnd = (isCommit || event === "AfterTransactionRollback") && !runner.isTransactionActive;
    const session = isEnd ? findSession() : undefined;
    if (!session) return broadcast(event, ...args);

    // `save` takes its option `data` back when it returns.
    const { data } = runner;
    await afterEnd(session as Session<unknown>)(async (end) => {
      if (isCommit && end === "unknown") return;
      runner.data = data;
      await notify(source, runner, isCommit && end === "committed");
    });
  };
}

/** The runner has lost its connection by now, so the event has the source's own manager. */
async function notify(source: DataSource, queryRunner: QueryRunner, isCommitted: boolean): Promise<void> {
  const hook = isCommitted ? "afterTransactionCommit" : "afterTransactionRollback";
  const event = { dataSource: source, connection: source, queryRunner, manager: source.manager };
  for (const subscriber of source.subscribers) {
    await runTransactionHook(`${hook} of ${subscriber.constructor.name}`, () => subscriber[hook]?.(event));
  }
}

/** The hook's transaction has ended, so its error cannot fail the handler. */
export async function runTransactionHook(name: string, hook: () => unknown): Promise<void> {
  await outsideTransaction(hook).catch((error: unknown) => console.error(`${name} failed:`, copyForLog(error, undefined)));
}
