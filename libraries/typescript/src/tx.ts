// Gives a handler its transaction.

import { call, type Database } from "./database.ts";
import { recorder, type Context, type Effect, type Emitter, type RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";

/** The claim of one delivery or request, in an open transaction. */
export interface Claim<Db> {
  readonly database: Database<Db>;
  readonly db: Db;
  readonly seed: string;
}

/** Runs a handler with its `tx`, and returns its result and the effects for `mesh.apply`. */
export async function runHandler<Db, Result>(
  { database, db, seed }: Claim<Db>,
  emitter: Emitter,
  context: Context,
  handle: (tx: RequestTx<Db, AnyEvent>) => Result | Promise<Result>,
): Promise<{ result: Result; effects: Effect[] }> {
  const { effects, finish } = recorder(emitter, seed, context);
  let flow: string | undefined;
  const result = await handle({ ...effects, db, continueFlow: (key) => void (flow = String(key)) });
  const list = finish();
  if (flow !== undefined) await call(database, db, "continue_flow", flow);
  return { result, effects: list };
}
