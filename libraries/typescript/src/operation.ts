// Runs a request in its transaction, and waits for its outcome.

import type { IncomingHttpHeaders } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

import type { z } from "zod";

import { call, Rollback, TIMEOUT_MS, transact, transactInTime, type Database, type Work } from "./database.ts";
import type { Duration } from "./duration.ts";
import type { Context, Effect, Emitter } from "./effects.ts";
import { decryptReply, encryptReply } from "./encryption.ts";
import type { AnyEvent } from "./event.ts";
import { isConflict, LostCommit, serverError } from "./failure.ts";
import { recordingRows } from "./found-rows.ts";
import type { Hint } from "./hint.ts";
import { isLockTimeout, type LockLimit } from "./lock-limit.ts";
import { REFUSED } from "./queue.ts";
import { toReply, type ReplyData } from "./reply.ts";
import type { Pattern } from "./route.ts";
import type { Secrets } from "./secrets.ts";
import type { JoinOptions, PublishOptions } from "./subscriber.ts";
import { runHandler, runHook, type Claim } from "./tx.ts";

/** A request before its body is read. */
export interface RequestHead {
  readonly headers: IncomingHttpHeaders;
  readonly path: Readonly<Record<string, string>>;
  /** The web framework's own request, where authentication has left its result. */
  readonly raw: unknown;
}

type UserId = string | number | null | undefined;

export interface OperationOptions<Db, Declared extends AnyEvent, Path> extends PublishOptions<Declared>, JoinOptions {
  /**
   * The name under which the requests are stored. The default derives from the route, as in `post-orders-id-cancel`, so
   * set the name before you change the route.
   */
  name?: string;
  /** Checks and converts the parameters of the path. A request that fails it gets 400. */
  path?: z.ZodType<Path>;
  /** Takes the flow's context from the request. Throw a `Problem` to refuse it. */
  context?: (request: RequestHead) => Context | Promise<Context>;
  /**
   * Names the request's caller, such as its tenant and user together. Callers with different names never share an
   * `Idempotency-Key`. A caller without a name gets the reply to a repeated request only if its key is a random UUID.
   */
  user?: (request: RequestHead) => UserId | Promise<UserId>;
  /**
   * Answers a client that sends `Prefer: wait=N`, and waits for at most 60 seconds. Return the reply for the key that
   * you gave to `Reply.awaiting`, or undefined while there is none. The function runs in a transaction that is rolled
   * back. For a flow that has failed, return `Reply.json` with any status, or throw a `Problem` with one below 500.
   *
   * It is called for each waiting request every 20 to 250 ms, two at a time. No connection is held in between.
   */
  outcome?: (tx: { db: Db; context: Context }, key: string) => Promise<unknown>;
  /** How long a request without `Prefer: wait=N` waits for its outcome, such as `"10s"`. By default it does not. */
  wait?: Duration;
  /** Promises that it runs no SQL, so that recovery after a failover needs only its events. */
  onlyPublishes?: boolean;
  /** With false, the requests are not stored, and cannot be replayed. The default is true. */
  recorded?: boolean;
  /**
   * The fields that get pseudonyms in a capture, besides those that are marked with `personal()`. List a field of the
   * request here to store it although it is named like a secret.
   */
  personal?: readonly string[];
  /**
   * The fields and the path's parameters that are never stored, besides those that are named like a password or a
   * token.
   */
  secret?: readonly string[];
  /**
   * Lets up to this many requests share a transaction, but never more than 128. The default is 1, whatever the
   * service's `batch` is.
   *
   * A lone request runs at once. Those that arrive during a transaction share the next one, as the deliveries of
   * `SubscriberOptions.batch` do. Each has its own reply, span and `AsyncLocalStorage`. If one handler throws after it
   * has sent a statement, the batch is rolled back and each request runs alone, so keep outside effects out of it.
   * For a second after a batch of 24 or more, a request waits up to 15 ms for others.
   *
   * Requests run alone if their handlers are slow or fail often, or if their body exceeds 16 KiB. They also do if a
   * statement or the schema is not plain, or if you have hooked into transactions: see `SubscriberOptions.batch`.
   */
  batch?: number;
}

export interface Operation<Db> extends Emitter {
  readonly route: string;
  readonly pattern: Pattern;
  readonly body: z.ZodType;
  readonly options: OperationOptions<Db, AnyEvent, unknown>;
  readonly handle: (tx: never, body: never, path: never) => unknown;
  /** The personal and the secret fields of its requests, by their options and by their types. */
  readonly secrets: () => Secrets;
  /** The option `wait`. */
  readonly waitSeconds: number;
  /** The last read of an outcome in each lane. */
  readonly lanes: Promise<unknown>[];
  readonly lockLimit: LockLimit;
  /** Runs a request whose body has `bytes` bytes in its turn, alone or in a batch. `signal` aborts if its client leaves. */
  readonly submit: (request: Accepted<Db>, signal: AbortSignal, bytes: number) => Promise<Executed>;
}

/** A request as `mesh.claim_request` takes it. */
export interface Submission {
  path: Record<string, string>;
  body: unknown;
  context: Context;
  traceparent?: string;
  idempotency_key?: string;
  user_id?: string;
  rerun?: string;
}

/** A request whose body and path fit their types. */
export interface Accepted<Db> {
  readonly database: Database<Db>;
  readonly hint: Hint;
  readonly operation: Operation<Db>;
  readonly context: Context;
  /** Derives the key for its reply, if it has an `Idempotency-Key`. That can be slow, so a refused request skips it. */
  readonly replyKey: (() => Promise<Buffer>) | undefined;
  /** The argument of `mesh.claim_request`, without the request's secrets. */
  readonly claim: string;
  /** The argument for a key that an older build has stored, with a fingerprint of the secrets too. */
  readonly unscopedClaim: string | undefined;
  /** Gives each run its own arguments, since a handler may change what it gets. */
  readonly input: () => { readonly body: unknown; readonly path: unknown };
}

export interface Executed {
  reply: ReplyData;
  replayed?: boolean;
  /** Present if the handler has run in a transaction of its own. */
  handlerMs?: number;
}

/** The result of `mesh.claim_request`. */
type Claimed = { seed: string } | (Executed & { unscoped?: true; encrypted?: string });

/** A reply as `mesh.apply` takes it. */
export type StoredReply = Pick<ReplyData, "status"> & { encrypted?: string };

const RUNS_MAX = 3;
/** The pause before another run, before jitter. */
const PAUSE_MS = 20;

/** How a transaction has lost a race for rows, which a run from a fresh read may win. */
export function lostRace(error: unknown): "unique key" | "serialization" | undefined {
  const code = serverError(error)?.code ?? "";
  if (code === "23505") return "unique key";
  return isConflict(code) ? "serialization" : undefined;
}

/** Runs the handler of a claimed request. `stored` is the reply for a repeated one. */
export async function handleRequest<Db>(
  claim: Claim<Db>,
  { operation, context, input, replyKey, claim: submitted }: Accepted<Db>,
): Promise<{ effects: Effect[]; reply: ReplyData; stored: StoredReply; flow: string | undefined }> {
  const key = await replyKey?.();
  const [{ handle }, { body, path }] = [operation, input()];
  const run = () => runHandler(claim, operation, context, (tx) => handle(tx as never, body as never, path as never));
  const { result, effects, flow } = await recordingRows(claim, operation, () => recordedInput(submitted), run);
  const reply = toReply(result);
  const stored = { status: reply.status, encrypted: key && encryptReply(key, reply) };
  return { effects, reply, stored, flow };
}

/** The path and the body in the argument of `mesh.claim_request`, unless the request is not recorded. */
function recordedInput(submitted: string): string | undefined {
  const { recorded, path, body } = JSON.parse(submitted) as Submission & { recorded: boolean };
  return recorded ? JSON.stringify([path, body]) : undefined;
}

/**
 * Runs a request in a transaction of its own. Only a client's request has a `signal`, and only its waits for locks are
 * limited. `lost` is a commit of it that got no answer.
 */
export async function execute<Db>(request: Accepted<Db>, signal?: AbortSignal, lost?: LostCommit): Promise<Executed> {
  const { database } = request;
  const lockLimit = signal && request.operation.lockLimit;
  let hasBegun = false;
  let hasEffects = false;
  const run: Work<Db, Executed> = async (db) => {
    // Deliveries and the application's own routes use the pool too, so the request may have waited again after its turn.
    if (!hasBegun && signal?.aborted) throw REFUSED;
    hasBegun = true;
    let claim: Claimed = await call(database, db, "claim_request", request.claim);
    if ("unscoped" in claim && request.unscopedClaim) {
      claim = await call<Db, Claimed>(database, db, "claim_request", request.unscopedClaim);
    }
    if ("reply" in claim) {
      const first = claim.encrypted && request.replyKey && decryptReply(await request.replyKey(), claim.encrypted);
      return new Rollback(first ? { reply: first, replayed: true } : claim);
    }
    // The key is free, so no earlier run has committed.
    lost = undefined;
    const startedAt = performance.now();
    const { effects, reply, stored } = await handleRequest({ database, db, seed: claim.seed }, request);
    const handlerMs = performance.now() - startedAt;
    hasEffects = effects.length > 0;
    await call(database, db, "apply", JSON.stringify({ effects: [effects], reply: stored }));
    return { reply, handlerMs };
  };
  for (let runs = 1; ; runs++) {
    try {
      const executed = await transact(database, TIMEOUT_MS, run, lockLimit?.milliseconds());
      // A database that has just restarted turns the claim down, which says nothing about the lost commit.
      if (lost && executed.reply.status === 503 && !executed.replayed) throw lost;
      if (hasEffects) request.hint.send();
      return executed;
    } catch (error) {
      if (isLockTimeout(error)) lockLimit?.noteTimeout();
      // With a key, another run finds out whether a commit without an answer has succeeded.
      const canRerun = error instanceof LostCommit ? request.replyKey : lostRace(error);
      if (error instanceof LostCommit) lost = error;
      if (!canRerun || runs === RUNS_MAX) throw lost ?? error;
    }
    await sleep(PAUSE_MS * (0.5 + Math.random()));
  }
}

export const WAIT_SECONDS_MAX = 60;

/** The seconds of `wait` in a `Prefer` header, at most 60. The first one counts, and a malformed one is ignored. */
export function waitSeconds(header: string): number | undefined {
  for (const preference of header.match(/(?:"(?:\\.|[^"\\])*"?|[^,"])+/g) ?? []) {
    const value = /^\s*wait\s*=([^;]*)/i.exec(preference)?.[1]?.trim();
    if (value !== undefined) return Math.min(Number(/^"?(\d+)"?$/.exec(value)?.[1]), WAIT_SECONDS_MAX) || undefined;
  }
  return undefined;
}

/** Reads the outcome at growing intervals until there is one or `signal` aborts. It holds no connection in between. */
export async function awaitOutcome<Db>(
  database: Database<Db>,
  operation: Operation<Db>,
  { key, context, signal }: { key: string; context: Context; signal: AbortSignal },
): Promise<ReplyData | undefined> {
  const { outcome } = operation.options;
  const { lanes } = operation;
  if (!outcome) return undefined;
  const readIn = async (db: Db) =>
    new Rollback(await runHook({ database, db }, operation, (db) => outcome({ db, context }, key)));
  const read = () => (signal.aborted ? undefined : transactInTime(database, TIMEOUT_MS, readIn));
  const aborted = new Promise<undefined>((resolve) => signal.addEventListener("abort", () => resolve(undefined)));
  for (let pause = 20; !signal.aborted; pause = Math.min(pause * 1.5, 250)) {
    // The reads take turns in a few lanes, so that they leave connections for the handlers that they wait for.
    const turn = Promise.resolve(lanes.shift()).then(read);
    lanes.push(turn.catch(() => undefined));
    const result = await Promise.race([turn, aborted]);
    if (result !== undefined && result !== null) return toReply(result);
    await Promise.race([sleep(pause), aborted]);
  }
  return undefined;
}
