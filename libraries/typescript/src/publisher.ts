// Publishes in a transaction that the application has opened itself.

import { BUILD } from "./build.ts";
import { call, tryTransaction } from "./database.ts";
import type { Context, Effect, RequestTx } from "./effects.ts";
import type { AnyEvent } from "./event.ts";
import { recordingRows } from "./found-rows.ts";
import { Incoming } from "./http/incoming.ts";
import type { PublisherOptions } from "./http/record.ts";
import { redoable, type Redoable } from "./redo.ts";
import type { Registry } from "./registry.ts";
import { checkSandbox, rerunChecks, sandboxDatabase } from "./sandbox.ts";
import type { JoinOptions } from "./subscriber.ts";
import { traced } from "./trace.ts";
import { runPublisher } from "./tx.ts";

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
  options: PublisherOptions & JoinOptions = {},
): Publisher<Db, Declared> & Redoable<Db, Declared> {
  const within: Publisher<Db, AnyEvent>["within"] = async (db, work, given = {}) =>
    traced("request", name, {}, async (traceparent) => {
      const database = registry.database();
      const incoming = Incoming.current();
      const own = incoming?.take(name, options) ? incoming : undefined;
      const { rerun, context = given } = own?.rerun ?? {};
      let hasPublished = false;
      try {
        await checkSandbox((text) => database.query(db, text, []));
        const request = JSON.stringify({ operation: name, recorded: false, context, traceparent, rerun, ...BUILD });
        const { seed } = await call<Db, { seed: string }>(database, db, "claim_request", request);
        const claim = { database, db, seed };
        const run = () => runPublisher(claim, emitter, context, work);
        const { result, effects } = await recordingRows(claim, emitter, () => own?.record(options), run);
        const first = firstType(effects);
        const record = first && (await own?.record(options));
        if (first && record) await call(database, db, "record_request", record, first);
        // A replay takes the events of the request's other blocks from its capture.
        const kept = incoming?.rerun && !own ? effects.filter((effect) => effect.do === "cancel") : effects;
        await call(database, db, "apply", JSON.stringify({ effects: [kept] }));
        if (kept.length > 0) registry.hint.sendAfter(db);
        hasPublished = first !== undefined;
        return result;
      } finally {
        if (!hasPublished) own?.release();
      }
    });
  registry.checkDatabase(`the publisher ${name}`);
  const emitter = registry.emitter("publisher", name, { ...options, publishes }, within);
  registry.publishers.push({ ...emitter, options });
  if (options.recorded && sandboxDatabase()) rerunChecks.set(name, async () => tryTransaction(registry.database()));
  return redoable({ within } as Publisher<Db, Declared>, emitter, registry.redos);
}

/** The type of the first event that these effects put into the stream. */
function firstType(effects: Effect[]): string | undefined {
  const first = effects.find((effect) => effect.do === "publish");
  return first && (first.older?.[0] ?? first).type;
}

/** Describes the publishers whose requests can be repeated, by a replay or after a failover. */
export function describeRequests<Db>({ publishers, redos }: Registry<Db>): object | undefined {
  const described = publishers.flatMap(({ name, options: { recorded, personal } }) => {
    const redo = redos.some(({ emitter }) => emitter.name === name) || undefined;
    return recorded || redo ? [[name, { recorded, redo, personal }] as const] : [];
  });
  return described.length > 0 ? Object.fromEntries(described) : undefined;
}
