// Writes the attribute `delivery`, with which a program claims an event, as the sidecar would.

import { publishes } from "../describe.ts";
import { contextOf, type Emitter } from "../effects.ts";
import type { Step } from "../step.ts";
import type { Posted } from "../subscriber.ts";
import { sagaKey } from "./published.ts";

function claimedStep(step: Step, posted: Posted): object {
  const { name, steps } = step.saga;
  return {
    saga: name,
    key: sagaKey(step, posted),
    subscribers: steps.map((other) => other.name),
    keyed_by_field: steps.flatMap((other) => (other.key ? [other.name] : [])),
  };
}

/** The ticket has no `server`, so any takes it. */
export function withTicket(consumer: Emitter | Step, posted: Posted): Posted {
  const [{ service, name }, { id, subject: key, correlationid: flow }] = [consumer, posted];
  const inherited = Object.entries(contextOf(posted)).map(([name, value]) => [`ce-ctx${name}`, value]);
  const ticket = {
    ...{ service, subscriber: name, emitter: `${name}@0`, publishes: publishes(consumer), timeout_ms: 0 },
    ...{ attempt: 1, id, occurrence: id, key, content: 0, flow, hops: 0, inherited: Object.fromEntries(inherited) },
    step: "saga" in consumer ? claimedStep(consumer, posted) : undefined,
  };
  return { ...posted, delivery: JSON.stringify(ticket) };
}
