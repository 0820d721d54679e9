// Declares sagas, and runs one step on a stored state. The sidecar loads and commits the state.

import type { z } from "zod";

import { call, TIMEOUT_MS, transact } from "./database.ts";
import {
  checkSynchronous,
  contextOf,
  recorder,
  type Effect,
  type Effects,
  type Emitter,
  type Envelope,
} from "./effects.ts";
import { messageOf, Reject } from "./errors.ts";
import { decode, type AnyEvent, type Data, type KeyOf } from "./event.ts";
import { droppedField, explain, fit, toJson } from "./json.ts";
import type { Registry } from "./registry.ts";
import type { CycleOptions, Posted, PublishOptions } from "./subscriber.ts";

const STATE_BYTES_MAX = 128 * 1024;

export interface SagaOptions<State> {
  /** When this becomes true, the saga's scheduled events are cancelled, and its state is removed some weeks later. */
  endsWhen?: (state: State) => boolean;
  /** The field of every event that selects the state, instead of the event's key. */
  key?: string;
  /** The version of the state's type, from 1. Raise it with every change of that type. */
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
  readonly run: (state: never, effects: never, data: never) => unknown;
}

export interface SagaDefinition {
  readonly service: string;
  readonly name: string;
  readonly schema: z.ZodType;
  readonly version: number;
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

/** A typed state for each key, with a pure step for each event that changes it. `Service.saga` makes one. */
export class Saga<State> {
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

  /** Adds a step for an event, or for each of several. It changes `state` in place, and uses no clock, randomness or I/O. */
  on<Consumed extends AnyEvent, Declared extends AnyEvent = never>(
    events: Consumed | readonly Consumed[],
    options: StepOptions<NoInfer<Consumed>, Declared>,
    run: (state: State, effects: StepEffects<NoInfer<Declared>>, event: Data<NoInfer<Consumed>>) => undefined | void,
  ): this {
    const saga = this.definition;
    for (const event of [events].flat() as Consumed[]) {
      const name = options.name ?? `${saga.name}-on-${event?.name?.split(".").at(-1)?.replaceAll("_", "-")}`;
      const key = options.key ?? saga.options.key;
      const step = { ...this.#registry.emitter("step", name, options, run, event), saga, event, key, options, run };
      if (key !== undefined && !Object.hasOwn(event.schema.shape, key)) {
        throw new TypeError(`the step ${name} selects its state by \`${key}\`, which ${event.name} lacks`);
      }
      saga.steps.push(step);
      this.#registry.steps.set(name, step);
    }
    return this;
  }

  /** Reads the state of a key, as for a GET route. It is undefined until a step has changed it. */
  async read(key: string | number): Promise<State | undefined> {
    const [database, saga] = [this.#registry.database(), this.definition];
    const stored = await transact(database, TIMEOUT_MS, (db) =>
      call<unknown, { state: unknown; version: number } | null>(database, db, "read_saga", saga.name, String(key)),
    );
    return stored ? (load(saga, stored.state, stored.version) as State) : undefined;
  }
}

/** Converts a stored state to the saga's type, or gives the initial one for null. */
export function load(saga: SagaDefinition, stored: unknown, storedVersion: number): unknown {
  const what = `the stored state of the saga ${saga.name}`;
  if (stored !== null && storedVersion > saga.version) {
    // No rejection, since a newer replica may be on its way.
    throw new Error(`${what} has version ${storedVersion}, and this build knows only version ${saga.version}`);
  }
  let json = stored ?? {};
  for (let version = storedVersion; stored !== null && version < saga.version; version++) {
    const upcast = saga.options.upcasts?.[version];
    if (!upcast) throw new Reject(`${what} has version ${version}: add \`upcasts: { ${version}: ... }\` to the saga`);
    try {
      json = toJson(upcast(json as never)) ?? {};
    } catch (cause) {
      throw new Reject(`${what}: the upcast from version ${version} failed: ${messageOf(cause)}`, { cause });
    }
  }
  const complete = toJson(fit(saga.schema, json, what));
  // After an upcast, fields may be dropped on purpose. Without one, the saga would forget what it has done.
  const dropped = storedVersion === saga.version ? droppedField(json, complete) : undefined;
  if (dropped !== undefined) {
    throw new Reject(
      `${what} has \`${dropped}\`, which this build would drop: set \`version: ${saga.version + 1}\` and add an upcast`,
    );
  }
  // Parsed from a copy, because Zod shares the insides of a default value between its results.
  return fit(saga.schema, complete, what);
}

function save(saga: SagaDefinition, state: unknown): unknown {
  const [what, text] = [`the new state of the saga ${saga.name}`, JSON.stringify(state)];
  const bytes = Buffer.byteLength(text);
  if (bytes > STATE_BYTES_MAX) throw new Reject(`${what} has ${bytes} bytes, and the limit is ${STATE_BYTES_MAX}`);
  const json: unknown = JSON.parse(text);
  const dropped = droppedField(json, toJson(fit(saga.schema, json, `as JSON, ${what}`)));
  if (dropped !== undefined) throw new Reject(`${what} has \`${dropped}\`, which its type lacks`);
  return json;
}

export function runStep(step: Step, request: StepRequest): StepAnswer {
  const { saga } = step;
  const { data, ...envelope } = request.event;
  const body = decode(step.event, envelope.type, data, step.service);
  const stored = request.state ?? null;
  const state = load(saga, stored, request.version);
  const before = JSON.stringify(state);
  const { effects, finish } = recorder(step, request.seed, contextOf(envelope));
  let compensates: string | undefined;
  const all: StepEffects<AnyEvent> = { ...effects, envelope, compensates: (label) => void (compensates = label) };
  checkSynchronous(step.run(state as never, all as never, body as never), `the step ${step.name}`);
  const isInitial = stored === null && JSON.stringify(state) === before;
  const ended = Boolean(saga.options.endsWhen?.(state as never));
  return { state: isInitial ? null : save(saga, state), version: saga.version, ended, effects: finish(), compensates };
}
