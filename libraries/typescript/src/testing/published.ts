// The events of a test: those that it delivers, and those that it finds published.

import { uuidV5, type Context, type Effect } from "../effects.ts";
import {
  consumedVersions,
  decode,
  encode,
  qualifiedName,
  typeOf,
  type AnyEvent,
  type Data,
  type Sample,
  type Version,
} from "../event.ts";
import type { Step } from "../step.ts";
import type { Posted } from "../subscriber.ts";

export const NAMESPACE = "7f0f3a52-6c1d-4e8b-9a57-0d2c4b6e8f10";

/** An event that is published or scheduled. */
export type Occurrence = Version & { key: string; older?: Version[]; context?: Context };

export function occurrenceOf({ event, data }: Sample, service: string, context?: Context): Occurrence {
  return { ...encode(event, data, service), context };
}

/** The newest version of an occurrence that a consumer of `event` can read. */
export function readable(occurrence: Occurrence, event: AnyEvent, service: string): Version | undefined {
  const types = consumedVersions(event).map((version) => typeOf(version, service));
  return [...(occurrence.older ?? []), occurrence].findLast(({ type }) => types.includes(type));
}

/** The event as the sidecar would post it. */
export function post({ key, context = {} }: Occurrence, { type, data }: Version, id: string, time: Date): Posted {
  const extensions = Object.entries(context).flatMap(([name, value]) =>
    value === undefined ? [] : [[`ctx${name}`, value]],
  );
  const correlationid = uuidV5(NAMESPACE, `flow ${key}`);
  const attributes = {
    id,
    type,
    source: `urn:mesh:${type.split(".")[0]}`,
    subject: key,
    time: time.toISOString(),
    correlationid,
  };
  return { ...Object.fromEntries(extensions), ...attributes, attempt: 1, data };
}

/** The key that selects a step's state, as the sidecar takes it from the event. */
export function sagaKey(step: Step, { subject, data }: Posted): string {
  return step.key ? String((data as Record<string, unknown>)[step.key]) : subject;
}

export function nameOf({ type }: Version): string {
  return type.split(".")[1] ?? type;
}

/** The events that handlers have published, scheduled and cancelled. */
export class Published {
  readonly #service: string;
  /** The effects in order, as the protocol has them. */
  readonly effects: Effect[];

  /** @internal */
  constructor(service: string, effects: Effect[]) {
    this.#service = service;
    this.effects = effects;
  }

  /** The names of the published events, such as `trip_confirmed`, in order. */
  get publishedNames(): string[] {
    return this.effects.flatMap((effect) => (effect.do === "publish" ? [nameOf(effect)] : []));
  }

  /** The bodies of the published events of one type, in order. */
  published<E extends AnyEvent>(event: E): Data<E>[] {
    return this.#bodies("publish", event);
  }

  /** The bodies of those published events of one type that have started a flow of their own. */
  started<E extends AnyEvent>(event: E): Data<E>[] {
    const starting = this.effects.filter((effect) => effect.do === "publish" && effect.starts_flow);
    return this.#bodies("publish", event, starting);
  }

  /** The bodies of the scheduled events of one type. */
  scheduled<E extends AnyEvent>(event: E): Data<E>[] {
    return this.#bodies("schedule", event);
  }

  /** The keys for which this event was cancelled. */
  cancelled(event: AnyEvent): string[] {
    const name = qualifiedName(event, this.#service);
    return this.effects.flatMap((effect) => (effect.do === "cancel" && effect.event === name ? [effect.key] : []));
  }

  #bodies<E extends AnyEvent>(action: "publish" | "schedule", event: E, effects = this.effects): Data<E>[] {
    return effects.flatMap((effect) => {
      const version = effect.do === action && readable(effect, event, this.#service);
      return version ? [decode(event, version.type, version.data, this.#service) as Data<E>] : [];
    });
  }
}
