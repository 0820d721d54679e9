// Runs subscribers in their transactions, and outside calls without one.

import { call, Rollback, TIMEOUT_MS, transact, type Database } from "./database.ts";
import { milliseconds, type Duration } from "./duration.ts";
import { contextOf, recorder, type Effect, type Effects, type Emitter, type Envelope, type Tx } from "./effects.ts";
import { decode, type AnyEvent } from "./event.ts";
import { traced } from "./trace.ts";

/** The transaction of a subscriber. */
export interface Delivery<Db, Declared extends AnyEvent = never> extends Tx<Db, Declared> {
  readonly envelope: Envelope;
}

/** One attempt of an outside call. */
export interface Call<Declared extends AnyEvent = never> extends Omit<Effects<Declared>, "deriveId"> {
  /** The same at every attempt. Pass it to the other system. */
  readonly idempotencyKey: string;
  readonly envelope: Envelope;
  /** Aborts when the subscriber's `timeout` is over. Pass it to `fetch`. */
  readonly signal: AbortSignal;
}

export interface PublishOptions<Declared extends AnyEvent> {
  /** The events that it may publish or schedule. Any other is a compile error. */
  publishes?: readonly Declared[];
}

export interface CycleOptions {
  /** Bounds a cycle of events that it is part of. */
  atMostPerKey?: number;
  /** Says that such a cycle is meant to go on, as a renewal does. */
  recurring?: boolean;
}

export interface CallOptions<Declared extends AnyEvent = never> extends PublishOptions<Declared>, CycleOptions {
  /** Attempts before the event becomes a dead letter; 10. */
  attempts?: number;
  /** The first delay between attempts; 250 ms. */
  backoff?: Duration;
  /** The longest delay between attempts; a minute. */
  backoffMax?: Duration;
  /** For one attempt; 30 seconds. */
  timeout?: Duration;
  /** Deliveries in flight on each replica, each of a different key; 16. */
  concurrency?: number;
  /** A context value, such as `"tenant"`, among whose values the deliveries are shared fairly. */
  fairAmong?: string;
  /** A rate for each of those values, such as `"10/s"`. */
  rateForEach?: `${number}/${string}`;
}

export interface SubscriberOptions<Db, Declared extends AnyEvent = never> extends CallOptions<Declared> {
  /** Lets up to so many deliveries share a transaction, one after the other. If one fails, each is repeated alone. At most 256. */
  batch?: number;
  /** Names the tables that it writes together with other subscribers, so that they are rebuilt together. */
  readModel?: string;
  /** Removes what the read model holds, for `meshctl subscribers rebuild`. */
  reset?: (tx: { db: Db }) => Promise<unknown>;
}

export interface Subscriber<Db> extends Emitter {
  readonly event: AnyEvent;
  readonly mode: "claim" | "reply";
  readonly options: SubscriberOptions<Db, AnyEvent>;
  readonly handle: (tx: never, data: never) => unknown;
}

/** An event as the sidecar posts it. */
export type Posted = Envelope & { data: unknown; delivery?: string };

export type Applied = { commit: boolean; answer?: unknown };

function timeoutOf<Db>({ options }: Subscriber<Db>): number {
  return milliseconds(options.timeout ?? TIMEOUT_MS);
}

/** Claims the deliveries, runs `handle` for each one that is new, and applies their effects. Returns a rehearsal's answer. */
function settle<Db>(
  database: Database<Db>,
  timeoutMs: number,
  tickets: unknown[],
  handle: (db: Db, index: number, seed: string) => Promise<Effect[]>,
): Promise<unknown> {
  return transact(database, timeoutMs, async (db) => {
    const claims: ({ seed: string } | null)[] = await call(database, db, "claim_all", JSON.stringify(tickets));
    const effects = [];
    // In turn, because the locks of one transaction do not keep its handlers apart.
    for (const [index, claim] of claims.entries()) effects.push(claim ? await handle(db, index, claim.seed) : []);
    // This also fails if a handler has swallowed an error, which a commit would turn into a silent rollback.
    const applied: Applied = await call(database, db, "apply", JSON.stringify({ effects }));
    return applied.commit ? undefined : new Rollback(applied.answer);
  });
}

export function deliver<Db>(database: Database<Db>, subscriber: Subscriber<Db>, events: Posted[]): Promise<unknown> {
  const { name, event, service, handle } = subscriber;
  const tickets = events.map(({ delivery }) => delivery);
  return settle(database, timeoutOf(subscriber), tickets, async (db, index, seed) => {
    const { data, delivery: _, ...envelope } = events[index] as Posted;
    const body = decode(event, envelope.type, data, service);
    const { effects, finish } = recorder(subscriber, seed, contextOf(envelope));
    await traced("delivery", name, envelope, () => handle({ ...effects, db, envelope } as never, body as never));
    return finish();
  });
}

/** Runs the reset hooks of a read model's subscribers. */
export function reset<Db>(database: Database<Db>, subscribers: Subscriber<Db>[], ticket: unknown): Promise<unknown> {
  return settle(database, Math.max(...subscribers.map(timeoutOf)), [ticket], async (db) => {
    for (const hook of new Set(subscribers.map(({ options }) => options.reset))) await hook?.({ db });
    return [];
  });
}

/** Makes an outside call, and returns its effects for the sidecar to commit. */
export async function callOut<Db>(
  subscriber: Subscriber<Db>,
  posted: Posted,
  idempotencyKey: string,
): Promise<Effect[]> {
  const { name, event, service, handle } = subscriber;
  const { data, ...envelope } = posted;
  const body = decode(event, envelope.type, data, service);
  const { effects, finish } = recorder(subscriber, envelope.id, contextOf(envelope));
  const signal = AbortSignal.timeout(timeoutOf(subscriber));
  const attempt: Call<AnyEvent> = { ...effects, idempotencyKey, envelope, signal };
  await traced("delivery", name, envelope, () => handle(attempt as never, body as never));
  return finish();
}
