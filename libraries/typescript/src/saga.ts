// Declares sagas, and runs their steps. For a pure step, the sidecar loads and commits the state.

import type { z } from "zod";

import type { Locked, Outcome } from "./batch/run.ts";
import { call, TIMEOUT_MS, transact, type Database } from "./database.ts";
import {
  checkSynchronous,
  contextOf,
  recorder,
  type Effect,
  type Effects,
  type Emitter,
  type Envelope,
} from "./effects.ts";
import { decode, type AnyEvent, type Data, type KeyOf } from "./event.ts";
import { explain } from "./json.ts";
import type { Registry } from "./registry.ts";
import { load, save, type StateType } from "./state.ts";
import {
  consume,
  deliverAlone,
  deliverTogether,
  type CycleOptions,
  type Delivery,
  type Posted,
  type PublishOptions,
} from "./subscriber.ts";
import { currentTransaction, type Claim, type Open } from "./tx.ts";

export interface SagaOptions<State> {
  /** When this becomes true, the saga's scheduled events are cancelled, and its state is removed some weeks later. */
  endsWhen?: (state: State) => boolean;
  /** The field of every event that selects the state, instead of the event's key. */
  key?: string;
  /** The version of the state's type. The default is 1. Raise it with every change of that type, and add an upcast. */
  version?: number;
  /** For each older version, converts its stored JSON to that of the next one. Annotate the parameter. */
  upcasts?: Record<number, (stored: never) => unknown>;
}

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

/** The effects of a step, besides its change of the state. */
export interface StepEffects<Declared extends AnyEvent = never> extends Effects<Declared> {
  readonly envelope: Envelope;
  /** Counts the step in the metric of compensations, under this label. */
  compensates(label: string): void;
}

export interface Step extends Emitter {
  readonly saga: SagaDefinition;
  readonly event: AnyEvent;
  readonly key: string | undefined;
  readonly options: CycleOptions;
  readonly batch: number | undefined;
  /** Whether it gets a `tx`, and so runs in the program's own transaction. */
  readonly hasTransaction: boolean;
  readonly run: (state: never, effects: never, data: never) => unknown;
}

export interface SagaDefinition extends StateType {
  readonly service: string;
  readonly options: SagaOptions<never>;
  readonly steps: Step[];
}

export interface StepRequest {
  event: Posted;
  key: string;
  state: unknown;
  version: number;
  seed: string;
}

export interface StepAnswer {
  state: unknown;
  version: number;
  ended: boolean;
  effects: Effect[];
  compensates?: string;
}

/** A typed state for each key, with a step for each event that changes it. `Service.saga` makes one. */
export class Saga<State, Db = unknown> {
  readonly #registry: Registry<unknown>;
  /** @internal */
  readonly definition: SagaDefinition;

  /** @internal */
  constructor(registry: Registry<unknown>, name: string, schema: z.ZodType<State>, options: SagaOptions<State>) {
    const [initial, version] = [schema.safeParse({}), options.version ?? 1];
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
    options: StepOptions<NoInfer<Consumed>, Declared>,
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
    options: PublishOptions<AnyEvent> & CycleOptions & { key?: string; name?: string; batch?: number },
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

/** Loads a state for a step to change. `leave` gives what is to be stored afterwards. */
function enter(saga: SagaDefinition, stored: unknown, version: number) {
  const state = load(saga, stored, version);
  const initial = stored === null ? JSON.stringify(save(saga, state)) : undefined;
  const leave = () => {
    const json = save(saga, state);
    const ended = Boolean(saga.options.endsWhen?.(state as never));
    return { state: JSON.stringify(json) === initial ? null : json, version: saga.version, ended };
  };
  return { state, leave };
}

export function runStep(step: Step, request: StepRequest): StepAnswer {
  const { data, ...envelope } = request.event;
  const body = decode(step.event, envelope.type, data, step.service);
  const { state, leave } = enter(step.saga, request.state ?? null, request.version);
  const { effects, finish } = recorder(step, request.seed, contextOf(envelope), envelope.subject);
  let compensates: string | undefined;
  const all: StepEffects<AnyEvent> = Object.assign(effects, {
    envelope,
    compensates: (label: string) => {
      compensates = label;
    },
  });
  checkSynchronous(step.run(state as never, all as never, body as never), `the step ${step.name}`);
  return { ...leave(), effects: finish(), compensates };
}

async function consumeStep<Db>(claim: Claim<Db>, step: Step, event: Posted, locked: Locked): Promise<Outcome> {
  const { state, leave } = enter(step.saga, locked.state, locked.version);
  const effects = await consume(claim, step, event, (tx, body) => step.run(state as never, tx, body));
  return { effects, saga: { key: locked.key, ...leave() } };
}

/** Runs a step that has a `tx`, for each event. The states are locked from the claim to the commit. */
export function deliverStep<Db>(database: Database<Db>, step: Step, events: Posted[]): Promise<unknown> {
  const handle = (claim: Claim<Db>, index: number, locked: Locked | undefined) =>
    consumeStep(claim, step, events[index] as Posted, locked as Locked);
  if (events.length === 1) return deliverAlone(database, TIMEOUT_MS, events[0]?.delivery, handle, { isStep: true });
  return deliverTogether(database, TIMEOUT_MS, events, { part: step, handle });
}
