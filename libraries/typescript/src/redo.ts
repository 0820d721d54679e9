// Redoes a request that the database has lost in a failover, from the first event that it published.

import { call, Rollback, TIMEOUT_MS, transactInTime, type Database } from "./database.ts";
import { contextOf, type Emitter, type Envelope, type RequestTx } from "./effects.ts";
import { checkEvents, consumedVersions, decode, qualifiedName, typeOf, type AnyEvent, type Data } from "./event.ts";
import type { Operation } from "./operation.ts";
import { toReply } from "./reply.ts";
import { replyToStore } from "./secrets.ts";
import type { Posted } from "./subscriber.ts";
import { runHandler } from "./tx.ts";

export interface Redo {
  readonly emitter: Emitter;
  readonly event: AnyEvent;
  readonly run: (tx: never, data: never) => unknown;
}

/** An operation or a named publisher. */
export interface Redoable<Db, Declared extends AnyEvent> {
  /**
   * Says how to repeat a request whose first event was `event`, if the database loses the request in a failover. Call
   * the request's own code, and return its reply. The transaction commits only if it publishes what the stream holds.
   * Without a redo, the key is held for an operator.
   *
   * In your rows, write `coalesce(mesh.original_time(), now())` in place of `now()`. `mesh.original_time()` is the time
   * of the lost transaction while a request or a delivery is redone, and otherwise null.
   */
  redo<E extends Declared>(
    event: E,
    run: (tx: RequestTx<Db, Declared> & { readonly envelope: Envelope }, event: Data<E>) => unknown,
  ): this;
}

/** Gives `part` the method `redo`, which adds to `redos`. */
export function redoable<Part extends object, Db, Declared extends AnyEvent>(
  part: Part,
  emitter: Emitter,
  redos: Redo[],
): Part & Redoable<Db, Declared> {
  const { name, service, publishes } = emitter;
  const redo = (event: AnyEvent, run: Redo["run"]) => {
    checkEvents([event], `the redo of ${name}`);
    if (typeof run !== "function") throw new TypeError(`the redo of ${name} needs an event, and then a function`);
    if (!publishes.some((other) => qualifiedName(other, service) === qualifiedName(event, service))) {
      throw new TypeError(`${name} cannot be redone from ${event.name}, which is not in its \`publishes\``);
    }
    if (findRedo(redos, name, typeOf(event, service))) {
      throw new TypeError(`${name} has a redo from ${event.name} already: keep one, and decide in it`);
    }
    redos.push({ emitter, event, run });
    return whole;
  };
  const whole: object = { ...part, redo };
  return whole as Part & Redoable<Db, Declared>;
}

/** Finds the redo for the request of `name` whose first event has this type. */
export function findRedo(redos: readonly Redo[], name: string, type: string): Redo | undefined {
  const reads = ({ emitter, event }: Redo) =>
    consumedVersions(event).some((version) => typeOf(version, emitter.service) === type);
  return redos.find((redo) => redo.emitter.name === name && reads(redo));
}

export function runRedo<Db>(database: Database<Db>, { emitter, event, run }: Redo, posted: Posted): Promise<unknown> {
  const { data, delivery = "", ...envelope } = posted;
  return transactInTime(database, TIMEOUT_MS, async (db) => {
    const claim: { seed: string } | null = await call(database, db, "claim_redo", delivery);
    if (!claim) return new Rollback(undefined);
    const body = decode(event, envelope.type, data, emitter.service);
    const claimed = { database, db, ...claim, causeKey: envelope.subject };
    const { result, effects } = await runHandler(claimed, emitter, contextOf(envelope), (tx) =>
      run({ ...tx, envelope } as never, body as never),
    );
    // A publisher has no reply, so its redo may return anything.
    const secrets = "route" in emitter ? (emitter as Operation<Db>).secrets() : undefined;
    const reply = secrets ? replyToStore(secrets, toReply(result)) : toReply(undefined);
    await call(database, db, "apply", JSON.stringify({ effects: [effects], reply }));
    return undefined;
  });
}
