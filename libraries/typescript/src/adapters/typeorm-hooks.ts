// Tells TypeORM's entity subscribers how a transaction has ended, once that is known.
//
// Inside a handler, TypeORM's commit is not sent. A subscriber that acted on it, by sending a mail for example, would
// act on rows that may still be rolled back.

import type { DataSource, QueryRunner } from "typeorm";

import type { Hook } from "../connection/hooks.ts";
import { sessionOf } from "../connection/session.ts";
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

/** Holds back the end of the runner's outermost transaction, if `findSession` finds that it is part of a handler's. */
export function holdBackEnd(
  source: DataSource,
  runner: QueryRunner,
  findSession: () => Promise<object | undefined>,
): void {
  if (!findTransactionHook(source)) return;
  const { broadcaster } = runner;
  const broadcast = broadcaster.broadcast.bind(broadcaster);
  broadcaster.broadcast = async (event, ...args) => {
    const isCommit = event === "AfterTransactionCommit";
    const isEnd = (isCommit || event === "AfterTransactionRollback") && !runner.isTransactionActive;
    const session = isEnd ? await findSession() : undefined;
    const state = session && ends.get(session);
    if (!state) return broadcast(event, ...args);

    // `save` takes its option `data` back when it returns.
    const { data } = runner;
    const announce: Announce = async (end) => {
      if (isCommit && end === "unknown") return;
      runner.data = data;
      await notify(source, runner, isCommit && end === "committed");
    };
    if (Array.isArray(state)) state.push(announce);
    else await announce(state);
  };
}

/** The runner has lost its connection by now, so the event has the source's own manager. */
async function notify(source: DataSource, queryRunner: QueryRunner, isCommitted: boolean): Promise<void> {
  const hook = isCommitted ? "afterTransactionCommit" : "afterTransactionRollback";
  const event = { dataSource: source, connection: source, queryRunner, manager: source.manager };
  for (const subscriber of source.subscribers) {
    // The transaction has ended, so an error cannot fail its handler.
    await outsideTransaction(() => subscriber[hook]?.(event)).catch((error: unknown) =>
      console.error(`${hook} of ${subscriber.constructor.name} failed:`, copyForLog(error, undefined)),
    );
  }
}
