// Gives a handler its transaction, for as long as it runs.

import { Unshareable } from "./batch/alone.ts";
import { handlerFrames } from "./connection/hooks.ts";
import { Join, joinOf } from "./connection/join.ts";
import { followSavepoints } from "./connection/savepoints.ts";
import { sessionOf, type Session } from "./connection/session.ts";
import { call, type Database } from "./database.ts";
import { recorder, type Context, type Effect, type Emitter, type RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";
import { running, type Running, type RunningHandler } from "./running.ts";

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

async function enter<Result>(current: Running, work: () => Result | Promise<Result>): Promise<Result> {
  try {
    // An ORM sends its statement only when it is resolved, which has to happen in this context too.
    return await running.run(current, () => Promise.resolve(work()));
  } finally {
    current.open = undefined;
  }
}

/**
 * Runs a hook that has a `db` and no effects. That `db` ends with the hook. The `db` of an application's own adapter is
 * passed on as it is.
 */
export async function runHook<Db, Result>(
  { database, db }: Open<Db>,
  { service, name, joinPool }: Pick<Emitter, "service" | "name" | "joinPool">,
  hook: (db: Db) => Result | Promise<Result>,
): Promise<Result> {
  const session = sessionOf(db) as Session<unknown> | undefined;
  const run = (db: Db) => {
    const open: Open<Db> = { database, db };
    const handler: RunningHandler = { name, db, hasEnded: false };
    const frame = handlerFrames.get(db as object);
    const work = () => (frame ? frame(() => hook(db)) : hook(db));
    return enter({ service, open, handler, outsideDepth: 0 }, work).finally(() => (handler.hasEnded = true));
  };
  if (joinPool && !session) throw new Error(`${name} has \`joinPool\`, but its adapter hides the connection: pass \`tx.db\``);
  if (!session) return run(db);
  // A sidecar with the settings of an earlier build may still send a batch.
  if (joinPool && session.screen) throw new Unshareable("it has the option `joinPool`");
  return session.lend(async (lent, send) => {
    // The hooks of a reset run one after the other, and each has its own option.
    session.inTurn = undefined;
    const join = joinPool ? new Join(session, lent, send) : undefined;
    const result = await run(lent as Db);
    await join?.drain();
    return result;
  });
}

/** Runs a handler with its `tx`, and returns its result and the effects for `mesh.apply`. */
export function runHandler<Db, Result>(
  claim: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  return runWithEffects(claim, emitter, context, (tx) =>
    runHook(claim, emitter, (db) => handle(Object.assign(tx, { db }))),
  );
}

/** As `runHandler`, in a transaction of the application, whose `db` stays usable afterwards. */
export function runPublisher<Db, Result>(
  claim: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  const { handler, outsideDepth = 0 } = running.getStore() ?? {};
  const current = { service: emitter.service, open: claim, handler, outsideDepth };
  return runWithEffects(claim, emitter, context, (tx) => enter(current, () => handle(tx)));
}

async function runWithEffects<Db, Result>(
  { database, db, seed, causeKey, isShared }: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: Handle<Db, Result>,
): Promise<Ran<Result>> {
  // A joined transaction that rolls back must drop only its own effects, so those of other branches wait for their turn.
  const inTurn = (add: () => void) => joinOf(sessionOf(db))?.inTurn(add) ?? add();
  const { effects, list, checkRunning, finish } = recorder(emitter, seed, context, causeKey, inTurn);
  let flow: string | undefined;
  const continueFlow = (key: string | number) => {
    checkRunning();
    flow = String(key);
  };
  const stopFollowing = followSavepoints(db, list);
  let result: Result, areSavepointsKnown: boolean;
  try {
    result = await handle(Object.assign(effects, { db, continueFlow }));
    await inTurn(() => undefined);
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
