// Declares what is expected after what. No service acts on it; tools use it to name the late step.

import { milliseconds, type Duration } from "./duration.ts";
import { checkEvents, qualifiedName, type AnyEvent } from "./event.ts";

/** A kind of flow. It is finished when it has one of its `ends`, and no step is open. */
export interface Flow {
  name: string;
  entry: AnyEvent;
  ends: readonly AnyEvent[];
  steps?: readonly FlowStep[];
}

export interface FlowStep {
  /** Each occurrence of this event opens the step. */
  after: AnyEvent;
  /** The step opens only when the flow has this event too. If it equals `after`, the step opens once for all occurrences. */
  given?: AnyEvent;
  /** Any of these closes the step. The publisher of the first owes it. */
  expect: readonly [AnyEvent, ...AnyEvent[]];
  /** When the step is late; 30 seconds. */
  within?: Duration;
}

export function eventsOf({ entry, ends, steps = [] }: Flow): AnyEvent[] {
  return [entry, ...ends, ...steps.flatMap(({ after, given = after, expect }) => [after, given, ...expect])];
}

/** The flow as `flows.json` has it. */
export function describeFlow(flow: Flow, service: string): object {
  checkEvents(eventsOf(flow), `the flow ${flow.name}`);
  const name = (event: AnyEvent) => qualifiedName(event, service);
  const steps = (flow.steps ?? []).map(({ after, given, expect, within = "30s" }) => ({
    after: name(after),
    given: given && name(given),
    expect: expect.map(name),
    within_seconds: Math.ceil(milliseconds(within) / 1000),
    owner: name(expect[0]).split(".")[0],
  }));
  return { name: flow.name, entry: name(flow.entry), terminal: flow.ends.map(name), steps };
}
