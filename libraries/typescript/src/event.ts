// Declares events and their versions.

import type { z } from "zod";

import { BadKey, messageOf, Reject } from "./errors.ts";
import { fit, lowerUuid } from "./json.ts";
import { formatsOf, partsOf } from "./parts.ts";
import { fromBody, toBody } from "./stored.ts";

/** The fields of `Data` that can be a key. */
export type KeyOf<Data> = { [Field in keyof Data]-?: Data[Field] extends string | number ? Field : never }[keyof Data] &
  string;

export interface EventOptions<Key extends string = string> {
  /**
   * The field that says what the event is about. Events with the same key are handled in order.
   *
   * Its value has 1 to 128 visible ASCII characters, without `%` and `"`. If you declare the field as a UUID, upper and
   * lower case are the same key.
   */
  key: Key;
  /** One sentence for the contract; by default the schema's own description. */
  description?: string;
  /** The major version, from 1 (the default) to 999. Raise it for a breaking change, and see `EventType.from`. */
  major?: number;
  /** The revision within the major version, from 1 (the default) to 999. Raise it when you add an optional field. */
  revision?: number;
  /** It begins a flow. */
  entry?: boolean;
  /** It ends a flow. */
  end?: boolean;
  /** It means that the flow can no longer succeed. */
  failure?: boolean;
  /** It undoes an effect. */
  undo?: boolean;
  /** It reports an effect, which this event undoes if the flow fails later. */
  undoneBy?: AnyEvent | string;
  /** Its flow rests here until someone outside acts, such as a webhook or a person. */
  rests?: boolean;
  /** It is expected after its flow has ended, as a refund or a reopening is. */
  afterEnd?: boolean;
  /** An operator may publish it. */
  offered?: boolean;
}

/** Any declared event. */
export interface AnyEvent {
  readonly name: string;
  readonly schema: z.ZodObject;
  readonly major: number;
  readonly options: EventOptions;
  readonly previous: Previous | undefined;
}

/** The body that a handler receives. */
export type Data<E extends AnyEvent> = z.output<E["schema"]>;
/** The body to publish, in which a field with a default may be missing. */
export type Input<E extends AnyEvent> = z.input<E["schema"]>;

/** An event with a body, for a test. */
export interface Sample {
  readonly event: AnyEvent;
  readonly data: unknown;
}

interface Previous {
  readonly event: AnyEvent;
  readonly upcast: (old: never) => unknown;
  readonly downcast?: (current: never) => unknown;
}

/** One major version of an event. `event()` makes it. */
export class EventType<Name extends string, Schema extends z.ZodObject> implements AnyEvent {
  readonly name: Name;
  readonly schema: Schema;
  readonly major: number;
  readonly options: EventOptions;
  readonly previous: Previous | undefined;

  constructor(name: Name, schema: Schema, options: EventOptions, previous?: Previous) {
    this.name = name;
    this.schema = schema;
    this.major = options.major ?? 1;
    this.options = options;
    this.previous = previous;
  }

  /**
   * Returns this version together with an older version. Its subscribers also receive the older events, through
   * `upcast`. Both functions must be pure.
   *
   * While you give a `downcast`, each event is published in both versions, and a subscriber handles only one of the
   * two. Remove the `downcast` when nobody reads the old version.
   *
   * A consumer of generated types writes `WeighedV2.from(Weighed, { upcast })`.
   */
  from<Old extends AnyEvent>(
    older: Old,
    casts: { upcast: (old: Data<Old>) => z.input<Schema>; downcast?: (current: z.output<Schema>) => Input<Old> },
  ): EventType<Name, Schema> {
    if (older.name !== this.name || older.major >= this.major) {
      throw new TypeError(
        `${label(older)} is no older version of ${label(this)}: it needs that name and a lower \`major\``,
      );
    }
    return new EventType(this.name, this.schema, this.options, { event: older, ...casts });
  }

  /** This event with a body, for `SagaTest.everyOrder`. */
  with(data: z.input<Schema>): Sample {
    return { event: this, data };
  }
}

/**
 * Declares an event. Its name is `service.event`, or just `event` if only the service that publishes it imports it.
 *
 * The library checks a body when you publish it and when it arrives, and drops the fields that the schema lacks. A
 * value has to read back equal to what you wrote, or it is refused. These rules follow from that:
 *
 * - The schema runs again when the value is read, so convert with `z.codec()` or in the handler, and not with
 *   `.transform()`. This also holds for a saga's state and a call's result.
 * - Use JSON's types: `z.iso.datetime()` or `z.coerce.date()` for a time, and `z.int()` for an amount in minor units.
 * - A `null` travels as a missing field. A nullable field can therefore have no other default, and a list or a record
 *   cannot hold nulls.
 * - JavaScript reads integers exactly only up to `Number.MAX_SAFE_INTEGER`, so send a larger integer as a string.
 *
 * Describe the event and each field, and avoid floats.
 * `meshctl check` warns of a missing description, and fails on a float.
 */
export function event<Name extends string, Schema extends z.ZodObject>(
  name: Name,
  schema: Schema,
  options: EventOptions<KeyOf<z.output<Schema>>>,
): EventType<Name, Schema> {
  if (!/^([a-z][a-z0-9_]{0,31}\.)?[a-z][a-z0-9_]{0,31}$/.test(name)) {
    const rule = "each part has at most 32 lower-case letters, digits and _, and the version goes into `major`";
    throw new TypeError(`${JSON.stringify(name)} is no event name like "orders.order_placed": ${rule}`);
  }
  if (schema?.shape === undefined) throw new TypeError(`${name}: the schema must be a z.object() of Zod 4`);
  if (!Object.hasOwn(schema.shape, options?.key)) {
    throw new TypeError(`${name}: \`key\` must be one of its fields: ${Object.keys(schema.shape).join(", ")}`);
  }
  for (const count of ["major", "revision"] as const) {
    const value = options[count] ?? 1;
    if (!Number.isInteger(value) || value < 1 || value > 999)
      throw new RangeError(`${name}: \`${count}\` must be 1 to 999`);
  }
  if (options.rests && options.end) {
    const remedy = "remove `rests`, and mark the events that may follow with `afterEnd`";
    throw new TypeError(`${name}: a flow that has ended waits for nobody: ${remedy}`);
  }
  return new EventType(name, schema, options);
}

/** Refuses what is no event, such as the `undefined` of an import cycle, or an event's schema. */
export function checkEvents(events: readonly AnyEvent[], where: string): void {
  if (!events.every((event) => typeof event?.major === "number")) {
    throw new TypeError(`${where} names something that is not the result of event(): check its imports`);
  }
}

function label(event: AnyEvent): string {
  return `${event.name}.v${event.major}`;
}

export function qualifiedName(event: AnyEvent | string, service: string): string {
  const name = typeof event === "string" ? event : event.name;
  return name.includes(".") ? name : `${service}.${name}`;
}

export function typeOf(event: AnyEvent, service: string): string {
  return `${qualifiedName(event, service)}.v${event.major}`;
}

/** The versions that a subscriber of `event` receives, oldest first. */
export function consumedVersions(event: AnyEvent): AnyEvent[] {
  return [...(event.previous ? consumedVersions(event.previous.event) : []), event];
}

/** The versions in which `event` is published, oldest first. */
export function publishedVersions(event: AnyEvent): AnyEvent[] {
  return [...(event.previous?.downcast ? publishedVersions(event.previous.event) : []), event];
}

/** One version of an occurrence, as JSON. */
export interface Version {
  type: string;
  revision: number;
  data: unknown;
}

/**
 * The key of a body. A field that is declared as a UUID gives it in lower case, so that both spellings are one key.
 * The key of the event's cause is kept as it is, so that a flow which began under capitals keeps its order, and is
 * redone with the keys that the stream holds.
 */
function keyOf(event: AnyEvent, body: Record<string, unknown>, type: string, causeKey?: string): string {
  const field = event.options.key;
  const key = String(body[event.options.key] ?? "");
  if (!/^[!#$&-~]{1,128}$/.test(key)) throw new BadKey(type, field);
  if (key === causeKey || key === lowerUuid(key)) return key;
  const formats = partsOf(event.schema.shape[field]).flatMap((part) => formatsOf(part.type));
  return formats.some(({ format }) => format === "uuid" || format === "guid") ? lowerUuid(key) : key;
}

/** Checks a body, and converts it to the older versions in which it is published too. */
export function encode(
  event: AnyEvent,
  input: unknown,
  service: string,
  causeKey?: string,
): Version & { key: string; older?: Version[] } {
  const type = typeOf(event, service);
  const data = toBody(event.schema, fit(event.schema, input, `the new ${type}`), `the new ${type}`);
  const key = keyOf(event, data, type, causeKey);
  const version = { type, revision: event.options.revision ?? 1, key, data };
  if (!event.previous?.downcast) return version;
  // The downcast gets what a subscriber of this version gets.
  const downcast = event.previous.downcast(decode(event, type, data, service) as never);
  const { older = [], key: _, ...before } = encode(event.previous.event, downcast, service);
  return { ...version, older: [...older, before] };
}

/** Reads a body of `type` as `event`, through its upcasts. */
export function decode(event: AnyEvent, type: string, body: unknown, service: string): Record<string, unknown> {
  const own = typeOf(event, service);
  if (type === own) return fromBody(event.schema, body, `the body of ${type}`);
  if (!event.previous) throw new Error(`this build cannot read ${type} here: add an upcast, or run \`meshctl sync\``);
  const old = decode(event.previous.event, type, body, service);
  let upcast;
  try {
    upcast = event.previous.upcast(old as never);
  } catch (cause) {
    throw new Reject(`the upcast to ${own} failed: ${messageOf(cause)}`, { cause });
  }
  return fit(event.schema, upcast, `the upcast to ${own}`);
}
