// Runs subscribers in their transactions, and outside calls without one.

import type { z } from "zod";

import { hookRefusal } from "./batch/alone.ts";
import { runBatch, type Batch, type Locked } from "./batch/run.ts";
import { call, Rollback, TIMEOUT_MS, transactInTime, type Database } from "./database.ts";
import { milliseconds, spell, type Duration } from "./duration.ts";
import { contextOf, recorder, type Effect, type Effects, type Emitter, type Envelope, type Tx } from "./effects.ts";
import { Reject } from "./errors.ts";
import { decode, type AnyEvent } from "./event.ts";
import { recordingRows } from "./found-rows.ts";
import { fromResult, toResult } from "./stored.ts";
import { traced } from "./trace.ts";
import { runHandler, runHook, type Claim } from "./tx.ts";

/** The transaction of a subscriber. */
export interface Delivery<Db, Declared extends AnyEvent = never> extends Tx<Db, Declared> {
  readonly envelope: Envelope;
}

/** One attempt of an outside call. */
export interface Call<Declared extends AnyEvent = never> extends Omit<Effects<Declared>, "deriveId"> {
  /** The same at every attempt. Pass it to the other system. */
  readonly idempotencyKey: string;
  readonly envelope: Envelope;
  /**
   * Aborts when the attempt's `timeout` is over, or the sidecar has hung up. Pass it to `fetch`, so that the attempt
   * does not go on beside the next one. A request that has reached the other system may still take effect there.
   */
  readonly signal: AbortSignal;
}

export interface PublishOptions<Declared extends AnyEvent> {
  /** The events that the handler may publish or schedule. Any other event is a compile error. */
  publishes?: readonly Declared[];
}

export interface JoinOptions {
  /**
   * Lets the adapter's pool or client join this handler's transaction, for code that cannot take `tx.db`, such as a
   * NestJS provider. Without it, using them in the handler fails. A handler with this option is never batched. The
   * option also covers its `record`, `giveUp`, `reset`, `outcome` and `redo`.
   *
   * Each transaction of the pool, and each statement outside one, becomes a savepoint. Nested ones nest, and concurrent
   * ones take turns. Everything in the handler's asynchronous context joins, so call a queue or a loader that other
   * requests share in `outsideTransaction`.
   */
  joinPool?: boolean;
}

export interface CycleOptions {
  /** The most events that the handler publishes for one key. Set it to bound a cycle of events. */
  atMostPerKey?: number;
  /** Says that such a cycle is meant to go on, as a renewal does. */
  recurring?: boolean;
}

export interface CallOptions<Declared extends AnyEvent = never>
  extends PublishOptions<Declared>, CycleOptions, JoinOptions {
  /** The number of attempts before the event becomes a dead letter. The default is 10. */
  attempts?: number;
  /** The first delay between attempts. The default is 250 ms. */
  backoff?: Duration;
  /** The longest delay between attempts. The default is a minute. */
  backoffMax?: Duration;
  /** The time for one attempt, after which its transaction is rolled back. The default is 30 seconds. */
  timeout?: Duration;
  /** The most deliveries in flight on each replica, each for a different key. The default is 16. */
  concurrency?: number;
  /** How often the handler may start, across replicas, such as `"50/s"`, `"30/min"` or `"100/h"`. */
  rateLimit?: `${number}/${string}`;
  /** A context value, such as `"tenant"`, among whose values the deliveries are shared fairly. */
  fairAmong?: string;
  /** A rate for each of those values, such as `"10/s"`. */
  rateForEach?: `${number}/${string}`;
}

/** A call that gave up. Any of its attempts may have taken effect in the other system. */
export interface GaveUp {
  /** The key that every attempt has sent. Use it to void or look up the call. */
  readonly idempotencyKey: string;
  /** Why it gave up, as one line that is fit for an event: the reason of a `Reject`, or else the error's name. */
  readonly error: string;
}

export interface GiveUpOptions<Transaction, Body> {
  /**
   * Runs in a transaction, once, when the last attempt has failed or the call has thrown `Reject`. The event then
   * becomes no dead letter, and the call is never made again. If this function fails, it gets at least ten more attempts.
   */
  giveUp?: (tx: Transaction, event: Body, gaveUp: GaveUp) => unknown;
  /**
   * Gives up this long after the first attempt, even if attempts are left. It is at most a day. An attempt that is
   * running then may finish.
   */
  giveUpAfter?: Duration;
}

export interface SubscriberOptions<Db, Declared extends AnyEvent = never> extends CallOptions<Declared> {
  /**
   * Lets up to this many deliveries of different keys share a transaction, which is faster under load. The default is
   * the service's `batch`, and the maximum 256. With 1, each delivery has its own transaction.
   *
   * Your handler stays the same, and runs for one event after the other. A handler that fails before its first
   * statement leaves the batch, and the others commit. The batch is rolled back if a handler fails later,
   * runs for a second, or waits 100 ms for a lock. Each event is then delivered alone, and the batch has used no attempt.
   * "Share transactions under load" in the guide to tuning lists what still differs, such as `now()`.
   *
   * A subscriber runs alone for good if its code could notice a batch. The service's log and `meshctl subscribers list`
   * then say why:
   *
   * - One of its statements or the schema is not plain, as the manual's page on plain work defines it.
   * - You have written the adapter's `transaction`, or replaced that of the ORM or the pool's `connect`.
   * - A listener of the pool's `acquire` or `release` has a parameter, and so may act on the connection.
   * - Middleware puts an object into an `AsyncLocalStorage`. Mount `{ only: "sidecar" }` before it.
   */
  batch?: number;
  /** Give the same name to all subscribers that write the same tables, so that they are rebuilt together. */
  readModel?: string;
  /** Deletes the read model's rows, for `meshctl subscribers rebuild`. The subscriber must publish nothing. */
  reset?: (tx: { db: Db }) => Promise<unknown>;
}

export interface Subscriber<Db> extends Emitter {
  readonly event: AnyEvent;
  readonly mode: "claim" | "reply";
  readonly options: SubscriberOptions<Db, AnyEvent> & GiveUpOptions<never, never>;
  readonly handle: (tx: never, data: never) => unknown;
  /** Present if it is a call that records its result. */
  readonly recorded?: { result: z.ZodType; record: (tx: never, data: never, result: never) => unknown };
}

/** The options under their keys in `subscribers.toml`. */
export function describeOptions<Db>({ options }: Subscriber<Db>): Record<string, unknown> {
  const spelled = (duration?: Duration) => (duration === undefined ? undefined : spell(duration));
  return {
    batch: options.batch,
    read_model: options.readModel,
    reset: options.reset && true,
    attempts: options.attempts,
    backoff: spelled(options.backoff),
    backoff_max: spelled(options.backoffMax),
    timeout: spelled(options.timeout),
    concurrency: options.concurrency,
    give_up: options.giveUp && true,
    give_up_after: spelled(options.giveUpAfter),
    rate_limit: options.rateLimit,
    fair_among: options.fairAmong,
    rate_for_each: options.rateForEach,
  };
}

/** An event as the sidecar posts it. */
export type Posted = Envelope & { data: unknown; delivery?: string };

function timeoutOf<Db>({ options }: Subscriber<Db>): number {
  return milliseconds(options.timeout ?? TIMEOUT_MS);
}

/** The answer from which the sidecar sizes its lists. */
function timesOf(handlerMs: number[]): { handler_ms: number[] } {
  return { handler_ms: handlerMs.map((ms) => Math.round(ms * 1000) / 1000) };
}

/** The fields of a ticket. `mesh.claim_all` reports one that is invalid. */
function readTicket(ticket: unknown): object {
  try {
    return Object(JSON.parse(String(ticket)));
  } catch {
    return {};
  }
}

/**
 * Claims one delivery, runs `handle` if it is new, and applies its outcome. A step's state is locked from the claim to
 * the commit. Returns the answer for the sidecar.
 */
export function deliverAlone<Db>(
  database: Database<Db>,
  timeoutMs: number,
  ticket: unknown,
  handle: Batch<Db>["handle"],
  { isStep = false }: { isStep?: boolean } = {},
): Promise<unknown> {
  return transactInTime(database, timeoutMs, async (db) => {
    const [claim]: ({ seed: string; saga?: Locked } | null)[] = await call(database, db, "claim_all", JSON.stringify([ticket]));
    if (!claim) return timesOf([0]);
    // The claim of an ordinary step has locked its state already.
    const locked = isStep ? (claim.saga ?? (await call<Db, Locked>(database, db, "lock_saga"))) : undefined;
    const startedAt = performance.now();
    const { effects, saga } = await handle({ database, db, seed: claim.seed }, 0, locked);
    const answer = timesOf([performance.now() - startedAt]);
    // Applying also fails if a handler has swallowed an error, which a commit would turn into a silent rollback.
    const work = JSON.stringify({ effects: [effects] });
    if (saga && claim.saga) {
      await call(database, db, "apply_step", work, JSON.stringify(saga));
      return answer;
    }
    const applied: { answer?: unknown } = await call(database, db, "apply", work);
    if ("rehearsal" in readTicket(ticket)) return new Rollback(applied.answer);
    if (saga) {
      const { key, state, version, ended } = saga;
      await call(database, db, "save_saga", key, JSON.stringify(state), String(version), String(ended));
    }
    return answer;
  });
}

/** The answer to a list. It leaves out the deliveries for which there was no time. */
export interface ListAnswer {
  handler_ms: number[];
  /** The errors of the handlers that have left the batch. */
  errors: { index: number; error: unknown }[];
}

/** Runs a list of deliveries in one transaction. */
export function deliverTogether<Db>(
  database: Database<Db>,
  timeoutMs: number,
  events: Posted[],
  handle: Batch<Db>["handle"],
): Promise<ListAnswer> {
  const refusal = hookRefusal(database);
  if (refusal) throw refusal;
  const claim = ["claim_all", JSON.stringify(events.map(({ delivery }) => delivery))] as const;
  return transactInTime(database, timeoutMs, async (db) => {
    const members = await runBatch({ database, db }, { claim, handle });
    const errors = members.flatMap((member, index) => (member && !member.outcome ? [{ index, error: member.error }] : []));
    const answer = { ...timesOf(members.map((member) => (member?.outcome ? member.ms : 0))), errors };
    return members.some(Boolean) ? answer : new Rollback(answer);
  });
}

/** Runs the handler of a claimed event, with its `tx` and the event's body. */
export async function consume<Db>(
  claim: Claim<Db>,
  consumer: Emitter & { event: AnyEvent },
  posted: Posted,
  handle: (tx: never, data: never) => unknown,
): Promise<Effect[]> {
  const { data, delivery: _, ...envelope } = posted;
  const body = decode(consumer.event, envelope.type, data, consumer.service);
  const kind = claim.isShared ? "listed" : "delivery";
  const run = () =>
    runHandler({ ...claim, causeKey: envelope.subject }, consumer, contextOf(envelope), (tx) =>
      traced(kind, consumer.name, envelope, () => handle(Object.assign(tx, { envelope }) as never, body as never)),
    );
  const { effects } = await recordingRows(claim, consumer, () => JSON.stringify(data), run);
  return effects;
}

export function deliver<Db>(database: Database<Db>, subscriber: Subscriber<Db>, events: Posted[]): Promise<unknown> {
  const timeoutMs = timeoutOf(subscriber);
  const handle = async (claim: Claim<Db>, index: number) => ({
    effects: await consume(claim, subscriber, events[index] as Posted, subscriber.handle),
  });
  if (events.length === 1) return deliverAlone(database, timeoutMs, events[0]?.delivery, handle);
  return deliverTogether(database, timeoutMs, events, handle);
}

/** Runs the reset hooks of a read model's subscribers. */
export function reset<Db>(database: Database<Db>, subscribers: Subscriber<Db>[], ticket: unknown): Promise<unknown> {
  return deliverAlone(database, Math.max(...subscribers.map(timeoutOf)), ticket, async (claim) => {
    for (const [hook, subscriber] of new Map(subscribers.map((subscriber) => [subscriber.options.reset, subscriber]))) {
      if (hook) await runHook(claim, subscriber, (db) => hook({ db }));
    }
    return { effects: [] };
  });
}

/** Makes an outside call. Returns its effects for the sidecar to commit, or its result for the sidecar to store and post back. */
export async function callOut<Db>(
  subscriber: Subscriber<Db>,
  posted: Posted,
  idempotencyKey: string,
  controller: AbortController = new AbortController(),
): Promise<{ effects: Effect[] } | { result: unknown }> {
  const { name, event, service, handle, recorded } = subscriber;
  const { data, ...envelope } = posted;
  const body = decode(event, envelope.type, data, service);
  const { effects, finish } = recorder(subscriber, envelope.id, contextOf(envelope), envelope.subject);
  // With `AbortSignal.any`, Node.js 20 may collect the timeout before it fires.
  const timeout = AbortSignal.timeout(timeoutOf(subscriber));
  timeout.addEventListener("abort", () => controller.abort(timeout.reason));
  const attempt: Call<AnyEvent> = { ...effects, idempotencyKey, envelope, signal: controller.signal };
  const returned = await traced("delivery", name, envelope, () => handle(attempt as never, body as never));
  const published = finish();
  if (!recorded) return { effects: published };
  if (published.length > 0) throw new Reject(`${name} records its result: publish in that function, not in the call`);
  // A stored result is final, so an invalid one would outlive the program's fix.
  return { result: toResult(recorded.result, returned, `the result of ${name}`) };
}

/** Records the stored result of a call. */
export function recordResult<Db>(
  database: Database<Db>,
  subscriber: Subscriber<Db>,
  { event, result }: { event: Posted; result: unknown },
): Promise<unknown> {
  const { name, recorded } = subscriber;
  if (!recorded) throw new Error(`an earlier build has made the call ${name}, and this one does not record results`);
  const handle = (tx: never, body: never) =>
    recorded.record(tx, body, fromResult(recorded.result, result, `the stored result of ${name}`) as never);
  return deliver(database, { ...subscriber, handle }, [event]);
}

/** Runs the function of a call that gave up. */
export function giveUp<Db>(
  database: Database<Db>,
  subscriber: Subscriber<Db>,
  { event, idempotency_key: idempotencyKey, error }: { event: Posted; idempotency_key: string; error: string },
): Promise<unknown> {
  const run = subscriber.options.giveUp;
  if (!run) throw new Error(`the call ${subscriber.name} gave up, and this build has no \`giveUp\` for it`);
  const handle = (tx: never, body: never) => run(tx, body, { idempotencyKey, error });
  return deliver(database, { ...subscriber, handle }, [event]);
}
