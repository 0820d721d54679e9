// Declares sagas and their steps.

import type { z } from "zod";

import { call, TIMEOUT_MS, transact, type Database } from "./database.ts";
import type { AnyEvent, Data, KeyOf } from "./event.ts";
import { explain } from "./json.ts";
import type { Registry } from "./registry.ts";
import { load, type SagaOptions } from "./state.ts";
import type { SagaDefinition, Step, StepEffects } from "./step.ts";
import type { CycleOptions, Delivery, JoinOptions, PublishOptions } from "./subscriber.ts";
import { currentTransaction, type Open } from "./tx.ts";

export interface StepOptions<Consumed extends AnyEvent, Declared extends AnyEvent>
  extends PublishOptions<Declared>, CycleOptions {
  /** The field that selects the state, instead of the event's key. */
  key?: KeyOf<Data<Consumed>>;
  /** The stored name of the step, instead of `<saga>-on-<event>`. */
  name?: string;
  /**
   * Lets up to this many events of different sagas share a commit, as `SubscriberOptions.batch` does. The default is
   * the service's `batch`.
   */
  batch?: number;
}

/** A typed state for each key, with a step for each event that changes it. `Service.saga` makes one. */
export class Saga<State, Db = unknown> {
  readonly #registry: Registry<unknown>;
  /** @internal */
  readonly definition: SagaDefinition;

  /** @internal */
  constructor(registry: Registry<unknown>, name: string, schema: z.ZodType<State>, options: SagaOptions<State>) {
    const initial = schema.safeParse({});
    const version = options.version ?? 1;
    if (!initial.success) {
      const remedy = "give each field a .default() or make it .optional(), since any step can be the first";
      throw new TypeError(`the saga ${name} has no initial state: ${remedy} (${explain(initial.error)})`);
    }
    if (!Number.isInteger(version) || version < 1) throw new RangeError(`the saga ${name}: \`version\` counts from 1`);
    this.#registry = registry;
    this.definition = { service: registry.service, name, schema, version, options, steps: [] };
  }

  /**
   * Adds a step for an event, or for each of several events. The step changes `state` in place. It must be synchronous,
   * and use no clock, randomness or I/O.
   */
  on<Consumed extends AnyEvent, Declared extends AnyEvent = never>(
    events: Consumed | readonly Consumed[],
    options: StepOptions<NoInfer<Consumed>, Declared>,
    run: (state: State, effects: StepEffects<NoInfer<Declared>>, event: Data<NoInfer<Consumed>>) => undefined | void,
  ): this {
    return this.#add(events, options, run, false);
  }

  /**
   * Adds a step that also runs SQL, and may be async. Its writes through `tx.db`, the new state and its events are one
   * commit.
   *
   * Recovery after a failover cannot rehearse such a step to find the order of lost deliveries, so prefer `on` for the
   * answers of a join.
   */
  onWithTx<Consumed extends AnyEvent, Declared extends AnyEvent = never>(
    events: Consumed | readonly Consumed[],
    options: StepOptions<NoInfer<Consumed>, Declared> & JoinOptions,
    run: (state: State, tx: Delivery<Db, NoInfer<Declared>>, event: Data<NoInfer<Consumed>>) => unknown,
  ): this {
    this.#registry.checkDatabase(`a step of the saga ${this.definition.name}`);
    return this.#add(events, options, run, true);
  }

  /**
   * Reads the state of a key, which is undefined until a step has changed it. A handler reads in its own transaction.
   */
  async read(key: string | number): Promise<State | undefined> {
    const saga = this.definition;
    const readIn = ({ database, db }: Open<unknown>) =>
      call<unknown, { state: unknown; version: number } | null>(database, db, "read_saga", saga.name, String(key));
    const readAlone = (database: Database<unknown>) => transact(database, TIMEOUT_MS, (db) => readIn({ database, db }));
    // Handlers that each wait for a second connection would exhaust the pool.
    const current = currentTransaction(saga.service);
    const stored = await (current ? readIn(current) : readAlone(this.#registry.database()));
    return stored ? (load(saga, stored.state, stored.version) as State) : undefined;
  }

  #add(
    events: AnyEvent | readonly AnyEvent[],
    options: PublishOptions<AnyEvent> & CycleOptions & JoinOptions & { key?: string; name?: string; batch?: number },
    run: Step["run"],
    hasTransaction: boolean,
  ): this {
    const saga = this.definition;
    for (const event of [events].flat()) {
      const name = options.name ?? `${saga.name}-on-${event?.name?.split(".").at(-1)?.replaceAll("_", "-")}`;
      const key = options.key ?? saga.options.key;
      const emitter = this.#registry.emitter("step", name, options, run, event);
      if (key !== undefined && !Object.hasOwn(event.schema.shape, key)) {
        throw new TypeError(`the step ${name} selects its state by \`${key}\`, which ${event.name} lacks`);
      }
      const batch = this.#registry.batchOf(`the step ${name}`, options);
      const step = { ...emitter, saga, event, key, options, batch, hasTransaction, run };
      saga.steps.push(step);
      this.#registry.steps.set(name, step);
    }
    return this;
  }
}
