// Owns transactions on any adapter, and tells an outage from a failure.

import { messageOf, Reject, RetryAfter } from "./errors.ts";
import { isObject } from "./json.ts";

/** An adapter for a driver or an ORM. `Db` is its transaction, which handlers get as `tx.db`. */
export interface Database<Db> {
  /** Begins as READ COMMITTED, and commits unless `work` rejects. `timeoutMs` is for an ORM with a limit of its own. */
  transaction<Result>(work: (db: Db) => Promise<Result>, timeoutMs: number): Promise<Result>;
  /** Runs one statement, whose parameters are `$1` and so on, and returns its rows. */
  query(db: Db, text: string, values: string[]): Promise<Record<string, unknown>[]>;
  close(): Promise<void>;
}

export const TIMEOUT_MS = 30_000;

/** The error that PostgreSQL has sent, which an ORM wraps. */
export function serverError(error: unknown, depth = 0): { code: string; message: string } | undefined {
  if (!isObject(error) || depth > 8) return undefined;
  const { severity, code, message, originalCode, originalMessage, meta, cause } = error;
  if (severity && typeof code === "string") return { code, message: String(message) };
  if (typeof originalCode === "string") return { code: originalCode, message: String(originalMessage) };
  return serverError((isObject(meta) && meta.driverAdapterError) || cause, depth + 1);
}

/** An error in one line. PostgreSQL's own message is preferred, since an ORM's may quote the parameters. */
export function reasonOf(error: unknown): string {
  if (error instanceof Reject || error instanceof RetryAfter) return error.message;
  const isDrizzles = isObject(error) && "params" in error && "cause" in error;
  return serverError(error)?.message ?? messageOf(isDrizzles ? error.cause : error);
}

/** The database is unavailable, which is no fault of the delivery. */
export class Outage extends RetryAfter {
  constructor(cause: unknown) {
    super("1s", `the database does not answer: ${reasonOf(cause)}`, { cause });
  }
}

/** Classifies the error of one of the library's own statements. Without a SQLSTATE, the connection has failed. */
function classify(cause: unknown): unknown {
  const error = serverError(cause);
  if (!error || /^(08|53(?!400)|57P|25P0[34]|25006)/.test(error.code)) return new Outage(cause);
  if (error.code === "22023") return new Reject(error.message, { cause });
  if (error.code === "25P02") {
    return new Error(
      "the handler caught a database error, after which nothing can be committed: rethrow it, or use a savepoint",
    );
  }
  if (error.code === "3F000" || (error.code === "42883" && error.message.includes("mesh."))) {
    return new Error(`${error.message}: run \`meshctl relay SERVICE migrate\` on this database`);
  }
  return cause;
}

/** Calls a function of the schema `mesh`. Each takes text and returns JSON as text. */
export async function call<Db, Result>(
  database: Database<Db>,
  db: Db,
  name: string,
  ...values: string[]
): Promise<Result> {
  const text = `select mesh.${name}(${values.map((_, index) => `$${index + 1}::text`).join(", ")}) as result`;
  const rows = await database.query(db, text, values).catch((error: unknown) => Promise.reject(classify(error)));
  return JSON.parse(String(rows[0]?.result)) as Result;
}

/** Ends a transaction without a commit, and with a result. */
export class Rollback<Result> {
  readonly result: Result;

  constructor(result: Result) {
    this.result = result;
  }
}

/** Runs `work` in a transaction. An error that is due to the connection becomes an `Outage`. */
export async function transact<Db, Result>(
  database: Database<Db>,
  timeoutMs: number,
  work: (db: Db) => Promise<Result | Rollback<Result>>,
): Promise<Result> {
  // An ORM whose rollback fails throws that error in place of ours, so ours is kept here.
  let ended: { by: unknown } | undefined;
  let hasBegun = false;
  const attempt = async (db: Db) => {
    hasBegun = true;
    try {
      const result = await work(db);
      if (!(result instanceof Rollback)) return result;
      ended = { by: result };
    } catch (error) {
      ended = { by: await blame(database, db, error) };
    }
    throw new Error("rolled back");
  };
  try {
    return await database.transaction(attempt, timeoutMs);
  } catch (error) {
    if (!ended) throw hasBegun ? classify(error) : new Outage(error);
    if (ended.by instanceof Rollback) return ended.by.result as Result;
    throw ended.by;
  }
}

/** A handler's error without a SQLSTATE is its own, unless the connection has failed beneath it. */
async function blame<Db>(database: Database<Db>, db: Db, error: unknown): Promise<unknown> {
  if (error instanceof Reject || error instanceof RetryAfter) return error;
  if (serverError(error)) return classify(error);
  const failure = await database.query(db, "select 1 as one", []).then(() => undefined, classify);
  return failure instanceof Outage ? new Outage(error) : error;
}
