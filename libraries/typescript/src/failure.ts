// Reads the errors of the database, however a driver or an ORM has wrapped them.

import { brand } from "./copies.ts";
import { messageOf, Reject, RetryAfter } from "./errors.ts";
import { isObject } from "./json.ts";

export interface ServerError {
  /** The SQLSTATE. */
  readonly code: string;
  readonly message: string;
}

/** Prisma's Rust engine, the default up to version 6, reports these under codes of its own. */
const PRISMA_CODES = new Map<unknown, ServerError>([
  ["P2002", { code: "23505", message: "a unique constraint is violated" }],
  ["P2003", { code: "23503", message: "a foreign key constraint is violated" }],
  ["P2004", { code: "23514", message: "a constraint is violated" }],
  ["P2034", { code: "40001", message: "the transaction has met a deadlock or a write conflict" }],
]);

function ofRustEngine({ code, meta, message }: Record<string, unknown>): ServerError | undefined {
  if (code === "P2010" && isObject(meta)) return stated(meta.code, meta.message);
  const [, state, text] = /PostgresError \{ code: "(\w+)", message: "((?:\\.|[^"\\])*)"/.exec(String(message)) ?? [];
  return stated(state, text) ?? PRISMA_CODES.get(code);
}

function stated(code: unknown, message: unknown): ServerError | undefined {
  return typeof code === "string" && /^[\dA-Z]{5}$/.test(code) ? { code, message: String(message) } : undefined;
}

/** The error that a PostgreSQL server has sent. It need not be the service's own. */
export function serverError(error: unknown, depth = 0): ServerError | undefined {
  if (!isObject(error) || depth > 8) return undefined;
  const { severity, code, message, originalCode, originalMessage, meta, original, cause } = error;
  return (
    (severity ? stated(code, message) : stated(originalCode, originalMessage)) ??
    serverError((isObject(meta) && meta.driverAdapterError) || original || cause, depth + 1) ??
    ("clientVersion" in error ? ofRustEngine(error) : undefined)
  );
}

/** An error in one line. PostgreSQL's own message is preferred, since an ORM's may quote the parameters. */
export function reasonOf(error: unknown): string {
  if (error instanceof Reject || error instanceof RetryAfter) return error.message;
  const isDrizzles = isObject(error) && "params" in error && "cause" in error;
  return serverError(error)?.message ?? messageOf(isDrizzles ? error.cause : error);
}

/**
 * Whether the server is out of resources, stopping, recovering or read-only. The class 08 is left out: a statement with
 * the wrong number of values gets it too, as does one on a foreign table, and a connection that has really failed shows
 * that by ending.
 */
export function isUnavailable(code: string): boolean {
  return /^(53(?!400)|57P|25P0[34]|25006)/.test(code);
}

/** A serialization failure or a deadlock. The other transaction has won, and a run from a fresh read can succeed. */
export function isConflict(code: string): boolean {
  return code === "40001" || code === "40P01";
}

/** The database is unavailable, which is no fault of the delivery. */
export class Outage extends RetryAfter {
  constructor(cause: unknown) {
    super("1s", `the database does not answer: ${reasonOf(cause)}`, { cause });
  }
}
brand(Outage, "Outage");

/** An outage during the commit, which may have succeeded. */
export class LostCommit extends Outage {}
brand(LostCommit, "LostCommit");

/** Every connection is in use. The work waits as in an outage, but other work goes on. */
export class Busy extends RetryAfter {
  constructor() {
    super("1s", "no connection to the database has become free in time");
  }
}
brand(Busy, "Busy");

/** The library itself has ended a transaction. That is the reason, whatever error the handler then meets. */
export class Interruption extends Error {}
brand(Interruption, "Interruption");
