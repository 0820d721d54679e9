// Publishes in a transaction that the application has opened itself.

import { call } from "./database.ts";
import type { Context, RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";
import { redoable, type Redoable } from "./redo.ts";
import type { Registry } from "./registry.ts";
import { traced } from "./trace.ts";
import { runHandler } from "./tx.ts";

/** Publishes from transactions that the application opens itself. */
export interface Publisher<Db, Declared extends AnyEvent> {
  /** Runs `work`, and adds its events to the open transaction `db`. They are published if you commit that. */
  within<Result>(
    db: Db,
    work: (tx: RequestTx<Db, Declared>) => Result | Promise<Result>,
    context?: Context,
  ): Promise<Result>;
}

export function declarePublisher<Db, Declared extends AnyEvent>(
  registry: Registry<Db>,
  name: string,
  publishes: readonly Declared[],
): Publisher<Db, Declared> & Redoable<Db, Declared> {
  const within: Publisher<Db, AnyEvent>["within"] = (db, work, context = {}) =>
    traced("request", name, {}, async (traceparent) => {
      const [database, request] = [registry.database(), { operation: name, recorded: false, context, traceparent }];
      const { seed } = await call<Db, { seed: string }>(database, db, "claim_request", JSON.stringify(request));
      const { result, effects } = await runHandler({ database, db, seed }, emitter, context, work);
      await call(database, db, "apply", JSON.stringify({ effects: [effects] }));
      return result;
    });
  registry.checkDatabase(`the publisher ${name}`);
  const emitter = registry.emitter("publisher", name, { publishes }, within);
  registry.publishers.push(emitter);
  return redoable({ within } as Publisher<Db, Declared>, emitter, registry.redos);
}
