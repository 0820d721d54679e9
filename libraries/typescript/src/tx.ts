// Gives a handler its transaction, for as long as it runs.

import { Guests } from "./connection/guests.ts";
import { handlerFrames } from "./connection/hooks.ts";
import { followSavepoints } from "./connection/savepoints.ts";
import { sessionOf, type Session } from "./connection/session.ts";
import { call, type Database } from "./database.ts";
import { recorder, type Context, type Effect, type Emitter, type RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";
import { running, type Running } from "./running.ts";

/** An open transaction. */
export interface Open<Db> {
  readonly database: Database<Db>;
  readonly db: Db;
}

/** The claim of one delivery or request, in an open transaction. */
export interface Claim<Db> extends Open<Db> {
  readonly seed: string;
  /** The key of the event that is handled. */
  readonly causeKey?: string;
  /** Whether it is a member of a batch, which applies the flow together with the effects. */
  readonly isShared?: boolean;
}

/** What a handler has returned, its effects, and the flow that it continues. */
interface Ran<Result> {
  result: Result;
  effects: Effect[];
  flow: string | undefined;
}

type Handle<Db, Result> = (tx: RequestTx<Db, AnyEvent>) => Result | Promise<Result>;

/** The transaction of the service's handler from which this is called, if that is still running. */
export function currentTransaction(service: string): Open<unknown> | undefined {
  const current = running.getStore();
  return current?.service === service ? (current.open as Open<unknown> | undefined) : undefined;
}

/** `own` are the guests that end with `work`. */
async function enter<Result>(current: Running, work: () => Result | Promise<Result>, own?: Guests): Promise<Result> {
  try {
    // An ORM sends its statement only when it is resolved, which has to happen in this context too.
    const result = await running.run(current, () => Promise.resolve(work()));
    while (own?.isAwaited) await own.returned();
    own?.endWithSuccess();
    return result;
  } catch (error) {
    own?.endWithFailure();
    throw error;
  } finally {
    current.open = undefined;
  }
}

/**
 * Runs a hook that has a `db` and no effects. That `db` ends with the hook, and the application's pool joins it. The
 * `db` of an application's own adapter is passed on as it is.
 */
export function runHook<Db, Result>(
  { database, db }: Open<Db>,
  service: string,
  hook: (db: Db) => Result | Promise<Result>,
): Promise<Result> {
  const run = (db: Db, guests?: Guests) => {
    const open: Open<Db> = { database, db };
    const frame = handlerFrames.get(db as object);
    return enter({ service, open, guests }, () => (frame ? frame(() => hook(db)) : hook(db)), guests);
  };
  const session = sessionOf(db);
  if (!session) return run(db);
  return session.lend((lent, client) => run(lent, new Guests(session as Session<unknown>, client)));
}

/** Runs a handler with its `tx`, and returns its result and the effects for `mesh.apply`. */
export function runHandler<Db, Result>(
  claim: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  return runWithEffects(claim, emitter, context, (tx) =>
    runHook(claim, emitter.service, (db) => handle(Object.assign(tx, { db }))),
  );
}

/** As `runHandler`, in a transaction of the application, whose `db` stays usable afterwards. */
export function runPublisher<Db, Result>(
  claim: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  const current = { service: emitter.service, open: claim, guests: running.getStore()?.guests };
  return runWithEffects(claim, emitter, context, (tx) => enter(current, () => handle(tx)));
}

async function runWithEffects<Db, Result>(
  { database, db, seed, causeKey, isShared }: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  const { effects, list, checkRunning, finish } = recorder(emitter, seed, context, causeKey);
  let flow: string | undefined;
  const continueFlow = (key: string | number) => {
    checkRunning();
    flow = String(key);
  };
  const stopFollowing = followSavepoints(db, list);
  let result: Result, areSavepointsKnown: boolean;
  try {
    result = await handle(Object.assign(effects, { db, continueFlow }));
  } finally {
    finish();
    areSavepointsKnown = stopFollowing();
  }
  if (!areSavepointsKnown) {
    throw new Error(
      `${emitter.name} has rolled back, so its events are in doubt: roll back only to a savepoint of its own`,
    );
  }
  if (flow !== undefined && !isShared) await call(database, db, "continue_flow", flow);
  return { result, effects: list, flow };
}
