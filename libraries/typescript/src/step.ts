// Runs the steps of sagas. For a pure step, the sidecar loads and commits the state.

import type { Locked, Outcome } from "./batch/run.ts";
import { TIMEOUT_MS, type Database } from "./database.ts";
import {
  checkSynchronous,
  contextOf,
  recorder,
  type Effect,
  type Effects,
  type Emitter,
  type Envelope,
} from "./effects.ts";
import { decode, type AnyEvent } from "./event.ts";
import { noteState } from "./report.ts";
import { load, save, type StateType } from "./state.ts";
import { consume, deliverAlone, deliverTogether, type CycleOptions, type Posted } from "./subscriber.ts";
import type { Claim } from "./tx.ts";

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
  const effects = await consume(claim, step, event, (tx, body) => step.run(state as never, tx, body)).catch(
    (error: unknown) => {
      noteState(error, locked.state);
      throw error;
    },
  );
  return { effects, saga: { key: locked.key, ...leave() } };
}

/** Runs a step that has a `tx`, for each event. The states are locked from the claim to the commit. */
export function deliverStep<Db>(database: Database<Db>, step: Step, events: Posted[]): Promise<unknown> {
  const handle = (claim: Claim<Db>, index: number, locked: Locked | undefined) =>
    consumeStep(claim, step, events[index] as Posted, locked as Locked);
  if (events.length === 1) return deliverAlone(database, TIMEOUT_MS, events[0]?.delivery, handle, { isStep: true });
  return deliverTogether(database, TIMEOUT_MS, events, handle);
}
