// Moves a saga's state between its type and its stored JSON.

import type { z } from "zod";

import { messageOf, Reject } from "./errors.ts";
import { droppedField, fit, toExactJson } from "./json.ts";
import { toStored } from "./stored.ts";

const STATE_BYTES_MAX = 128 * 1024;

export interface SagaOptions<State> {
  /** When this becomes true, the saga's scheduled events are cancelled. Its state stays, for late events. */
  endsWhen?: (state: State) => boolean;
  /** The field of every event that selects the state, instead of the event's key. */
  key?: string;
  /** The version of the state's type. The default is 1. Raise it with every change of that type, and add an upcast. */
  version?: number;
  /** For each older version, converts its stored JSON to that of the next one. Annotate the parameter. */
  upcasts?: Record<number, (stored: never) => unknown>;
}

/** The part of a saga that says how its state is stored. */
export interface StateType {
  readonly name: string;
  readonly schema: z.ZodType;
  readonly version: number;
  readonly options: SagaOptions<never>;
}

/** A state has a field that its type lacks. */
export class DroppedField extends Reject {
  readonly field: string;

  constructor(field: string, message: string) {
    super(message);
    this.field = field;
  }
}

/** Converts a stored state to the saga's type, or gives the initial one for null. Errors call it `noun`. */
export function load(saga: StateType, stored: unknown, storedVersion: number, noun = "the stored state"): unknown {
  const what = `${noun} of the saga ${saga.name}`;
  if (storedVersion < 0) {
    const remedy = "discard this event, or set them with `meshctl flows correct` and redrive it";
    throw new Reject(`the saga ${saga.name} has ended, and its personal fields have expired: ${remedy}`);
  }
  if (stored !== null && storedVersion > saga.version) {
    // No rejection, since a newer replica may be on its way.
    throw new Error(`${what} has version ${storedVersion}, and this build knows only version ${saga.version}`);
  }
  let json = stored ?? {};
  for (let version = storedVersion; stored !== null && version < saga.version; version++) {
    const upcast = saga.options.upcasts?.[version];
    if (!upcast) throw new Reject(`${what} has version ${version}: add \`upcasts: { ${version}: ... }\` to the saga`);
    try {
      json = toExactJson(upcast(json as never), "its result") ?? {};
    } catch (cause) {
      throw new Reject(`${what}: the upcast from version ${version} failed: ${messageOf(cause)}`, { cause });
    }
  }
  const complete = toStored(saga.schema, fit(saga.schema, json, what), what);
  // After an upcast, fields may be dropped on purpose. Without one, the saga would forget what it has done.
  const dropped = storedVersion === saga.version ? droppedField(json, complete) : undefined;
  if (dropped !== undefined) {
    throw new DroppedField(
      dropped,
      `${what} has \`${dropped}\`, which this build would drop: set \`version: ${saga.version + 1}\` and add an upcast`,
    );
  }
  // Parsed from a copy, because Zod shares the insides of a default value between its results.
  return fit(saga.schema, complete, what);
}

/** The JSON of a state. It is read back, so that a bad value fails the step that made it, and not every later one. */
export function save(saga: StateType, state: unknown): unknown {
  const what = `the new state of the saga ${saga.name}`;
  const json = toStored(saga.schema, state, what);
  const bytes = Buffer.byteLength(JSON.stringify(json));
  if (bytes > STATE_BYTES_MAX) throw new Reject(`${what} has ${bytes} bytes, and the limit is ${STATE_BYTES_MAX}`);
  return json;
}
