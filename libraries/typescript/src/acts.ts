// Checks the events and saga states that an operator gives against their types. The sidecar carries the act out.

import type { Effect } from "./effects.ts";
import { Reject } from "./errors.ts";
import { decode, encode, typeOf, type AnyEvent } from "./event.ts";
import type { Registry } from "./registry.ts";
import { offeredEvents } from "./roles.ts";
import type { SagaDefinition } from "./step.ts";
import { DroppedField, load, save } from "./state.ts";

export interface OfferRequest {
  type: string;
  key: string;
  data: unknown;
}

export interface StateRequest {
  state: unknown;
  version: number;
}

export function findOffer<Db>(registry: Registry<Db>, type: string): AnyEvent | undefined {
  return offeredEvents(registry).find((event) => typeOf(event, registry.service) === type);
}

/** The effect that publishes an offered event, with its defaults and its dual-published versions. */
export function checkOffer(service: string, event: AnyEvent, { type, key, data }: OfferRequest): { effects: Effect[] } {
  return { effects: [{ do: "publish", ...encode(event, decode(event, type, data, service), service, key) }] };
}

/** A corrected state, as a step that changes nothing would leave it. */
export function checkState(saga: SagaDefinition, request: StateRequest): StateRequest & { ended: boolean } {
  try {
    const state = load(saga, request.state, request.version, "the new state");
    return { state: save(saga, state), version: saga.version, ended: Boolean(saga.options.endsWhen?.(state as never)) };
  } catch (error) {
    throw error instanceof DroppedField ? new Reject(`the saga's type has no field \`${error.field}\``) : error;
  }
}
