// Gives a handler its transaction, for as long as it runs.

import { AsyncLocalStorage } from "node:async_hooks";

import { followSavepoints } from "./connection/savepoints.ts";
import { sessionOf } from "./connection/session.ts";
import { processWide } from "./copies.ts";
import { call, type Database } from "./database.ts";
import { recorder, type Context, type Effect, type Emitter, type RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";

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

const running = processWide("running", new AsyncLocalStorage<{ service: string; open: Open<unknown> | undefined }>());

/** The transaction of the service's handler from which this is called, if that is still running. */
export function currentTransaction(service: string): Open<unknown> | undefined {
  const current = running.getStore();
  return current?.service === service ? current.open : undefined;
}

async function enter<Db, Result>(
  service: string,
  open: Open<Db>,
  work: () => Result | Promise<Result>,
): Promise<Result> {
  const current = { service, open: open as Open<unknown> | undefined };
  try {
    return await running.run(current, work);
  } finally {
    current.open = undefined;
  }
}

/** Runs `work` with a `db` that ends with it. The `db` of an application's own adapter is passed on as it is. */
function lend<Db, Result>(db: Db, work: (db: Db) => Promise<Result>): Promise<Result> {
  return sessionOf(db)?.lend(work) ?? work(db);
}

/** Runs a hook that has a `db` and no effects. */
export function runHook<Db, Result>(
  { database, db }: Open<Db>,
  service: string,
  hook: (db: Db) => Result | Promise<Result>,
): Promise<Result> {
  return lend(db, (lent) => enter(service, { database, db: lent }, () => hook(lent)));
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
  return runWithEffects(claim, emitter, context, (tx) => enter(emitter.service, claim, () => handle(tx)));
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
