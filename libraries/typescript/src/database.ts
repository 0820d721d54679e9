// Owns transactions on any adapter, and tells an outage from a failure.

import { sessionOf, type Session } from "./connection/session.ts";
import { limit, within } from "./deadline.ts";
import { spell } from "./duration.ts";
import { messageOf, Reject, RetryAfter } from "./errors.ts";
import { Busy, Interruption, isUnavailable, LostCommit, Outage, serverError } from "./failure.ts";
import { setLockTimeout } from "./lock-limit.ts";
import { checkSandbox, OutsideSandbox } from "./sandbox.ts";

/** Runs one statement without parameters, and returns its rows. */
export type Query = (text: string) => Promise<Record<string, unknown>[]>;

/** An adapter for a driver or an ORM. `Db` is its transaction, which handlers get as `tx.db`. */
export interface Database<Db> {
  /**
   * Begins, and commits unless `work` rejects. `timeoutMs` is the handler's, for a limit of the ORM's. The library's
   * adapters send `lockTimeoutMs` with the begin. Yours may ignore it, and the library then sets it with a statement.
   */
  transaction<Result>(work: (db: Db) => Promise<Result>, timeoutMs: number, lockTimeoutMs?: number): Promise<Result>;
  /** Runs one statement, whose parameters are `$1` and so on, and returns its rows. */
  query(db: Db, text: string, values: string[]): Promise<Record<string, unknown>[]>;
  /** Runs a health check on a connection that waits for no handler. Without this, the check takes a transaction. */
  inspect?(check: (query: Query) => Promise<void>): Promise<void>;
  /** The connections in use and the pool's limit, so that neither deliveries nor requests take them all. */
  poolUse?(): { used: number; most: number } | undefined;
  close(): Promise<void>;
}

export const TIMEOUT_MS = 30_000;

/** A delivery that gets no connection in this time is sent back. The sidecar allows for it beside the timeout. */
const BEGIN_WITHIN_MS = 5000;

/** How node-postgres and Prisma say that their pool is exhausted. */
const EXHAUSTED = /timeout exceeded when trying to connect|Unable to start a transaction in the given time/;

/** Gives the meaning of an error that the transaction's own server has sent. */
function interpret(cause: unknown): unknown {
  const { code = "", message = "" } = serverError(cause) ?? {};
  if (isUnavailable(code)) return new Outage(cause);
  if (code === "22023") return new Reject(message, { cause });
  if (code === "25P02") {
    return new Error(
      "the handler caught a database error, after which nothing can be committed: rethrow it, or use a savepoint",
    );
  }
  return cause;
}

/** Classifies the error of one of the library's own statements. Without a SQLSTATE, the connection has failed. */
function classify(cause: unknown): unknown {
  const error = serverError(cause);
  if (!error || error.code.startsWith("08")) return new Outage(cause);
  if (error.code === "3F000" || (error.code === "42883" && error.message.includes("mesh."))) {
    return new Error(`${error.message}: run \`meshctl sidecar SERVICE migrate\` on this database`);
  }
  return interpret(cause);
}

/** Calls a function of the schema `mesh`. Each takes text and returns JSON as text. */
export async function call<Db, Result>(
  database: Database<Db>,
  db: Db,
  name: string,
  ...values: string[]
): Promise<Result> {
  const text = `select mesh.${name}(${values.map((_, index) => `$${index + 1}::text`).join(", ")}) as result`;
  let rows;
  try {
    rows = await database.query(db, text, values);
  } catch (error) {
    throw classify(error);
  }
  return JSON.parse(String(rows[0]?.result)) as Result;
}

/** Ends a transaction without a commit, and with a result. */
export class Rollback<Result> {
  readonly result: Result;

  constructor(result: Result) {
    this.result = result;
  }
}

/** The work of a transaction. */
export type Work<Db, Result> = (db: Db) => Promise<Result | Rollback<Result>>;

/** Runs `work` in a transaction. An error that is due to the database or the connection becomes an `Outage`. */
export async function transact<Db, Result>(
  database: Database<Db>,
  timeoutMs: number,
  work: Work<Db, Result>,
  lockTimeoutMs?: number,
): Promise<Result> {
  // An ORM whose rollback fails throws that error in place of ours, so ours is kept here.
  let ended: { by: unknown } | undefined;
  let phase = "begin" as "begin" | "work" | "commit";
  const attempt = async (db: Db): Promise<Result> => {
    phase = "work";
    try {
      await checkSandbox((text) => database.query(db, text, []));
      if (lockTimeoutMs && sessionOf(db)?.lockTimeoutMs !== lockTimeoutMs) {
        await database.query(db, `select ${setLockTimeout(lockTimeoutMs)}`, []);
      }
      const end = await work(db);
      if (!(end instanceof Rollback)) {
        phase = "commit";
        return end;
      }
      ended = { by: end };
    } catch (error) {
      ended = { by: await blame(database, db, error) };
    }
    throw new Error("rolled back");
  };
  try {
    return await database.transaction(attempt, timeoutMs, lockTimeoutMs);
  } catch (error) {
    if (ended?.by instanceof Rollback) return ended.by.result as Result;
    const isDecided = error instanceof RetryAfter || error instanceof Interruption;
    if (phase === "commit") {
      const failure = isDecided ? error : classify(error);
      throw failure instanceof Outage ? new LostCommit(failure.cause) : failure;
    }
    if (isDecided) throw error;
    if (ended) throw ended.by;
    throw EXHAUSTED.test(messageOf(error)) ? new Busy() : new Outage(error);
  }
}

/** Begins a transaction and rolls it back, so it throws whatever keeps any transaction from beginning. */
export function tryTransaction<Db>(database: Database<Db>): Promise<void> {
  return transact(database, TIMEOUT_MS, async () => new Rollback(undefined));
}

/**
 * As `transact`, for a request of the sidecar. It has `timeoutMs` from its begin. Nobody waits for it after that, so
 * it then gives its connection back.
 */
export async function transactInTime<Db, Result>(
  database: Database<Db>,
  timeoutMs: number,
  work: Work<Db, Result>,
): Promise<Result> {
  let begun: { session: Session<Db> | undefined } | undefined;
  let isSentBack = false;
  const expire = () => begun?.session?.abort(new Interruption(`the handler took longer than ${spell(timeoutMs)}`));
  let timer: NodeJS.Timeout | undefined;
  const workInTime: Work<Db, Result> = (db) => {
    if (isSentBack) throw new Busy();
    begun = { session: sessionOf(db) };
    timer ??= setTimeout(expire, limit(timeoutMs));
    return work(db);
  };
  const running = transact(database, timeoutMs, workInTime);
  try {
    await within(BEGIN_WITHIN_MS, running);
    isSentBack = !begun;
    if (isSentBack) throw new Busy();
    return await running;
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Decides whose fault an error in a transaction is. Its looks prove nothing: a handler may also use another database.
 */
async function blame<Db>(database: Database<Db>, db: Db, thrown: unknown): Promise<unknown> {
  const isUnproven = thrown instanceof Outage && !serverError(thrown);
  const error = isUnproven ? thrown.cause : thrown;
  if (error instanceof Reject || error instanceof RetryAfter || error instanceof OutsideSandbox) return error;
  // A session knows what its connection has reported, and throws an `Outage` itself if that breaks.
  const session = sessionOf(db);
  const reported = serverError(error);
  if (session) return reported && session.hasReported(reported) ? interpret(error) : error;
  const succeeds = (text: string) => database.query(db, text, []).then(Boolean, () => false);
  if (await succeeds("select 1 as one")) return error;
  // Only a rollback succeeds in a failed transaction. The chain keeps a late statement of the handler from committing
  // alone.
  return (await succeeds("rollback and chain")) ? interpret(error) : new Outage(error);
}
