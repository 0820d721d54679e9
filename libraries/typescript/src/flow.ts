// Declares the name and the deadlines of a flow. No service acts on them; tools use them to tell what is late.

import { milliseconds, type Duration } from "./duration.ts";
import { checkEvents, qualifiedName, type AnyEvent } from "./event.ts";

/** A kind of flow. It is finished when it has one of its `ends`, and no step is open. */
export interface Flow {
  name: string;
  entry: AnyEvent;
  ends: readonly AnyEvent[];
  /** The flow is stuck if it has not ended this long after its entry event, in whole seconds. */
  within?: Duration;
  /** Finer deadlines. */
  steps?: readonly FlowStep[];
}

export interface FlowStep {
  /** Each occurrence of this event opens the step. */
  after: AnyEvent;
  /** The step opens only when the flow has this event too. If it equals `after`, the step opens once for all occurrences. */
  given?: AnyEvent;
  /** Any of these closes the step. The publisher of the first owes it. */
  expect: readonly [AnyEvent, ...AnyEvent[]];
  /** When the step is late, in whole seconds. The default is 30 seconds. */
  within?: Duration;
}

export function eventsOf({ entry, ends, steps = [] }: Flow): AnyEvent[] {
  return [entry, ...ends, ...steps.flatMap(({ after, given = after, expect }) => [after, given, ...expect])];
}

/** A flow's deadline is stored as the step from its entry event to its ends. */
function deadlineOf({ name, entry, ends: [first, ...others], within }: Flow): FlowStep[] {
  if (within === undefined) return [];
  if (!first) throw new TypeError(`the flow ${name} has a deadline and no end: list its \`ends\``);
  return [{ after: entry, expect: [first, ...others], within }];
}

/** The flow as `flows.json` has it. */
export function describeFlow(flow: Flow, service: string): object {
  checkEvents(eventsOf(flow), `the flow ${flow.name}`);
  const name = (event: AnyEvent) => qualifiedName(event, service);
  const steps = [...deadlineOf(flow), ...(flow.steps ?? [])].map(({ after, given, expect, within = "30s" }) => ({
    after: name(after),
    given: given && name(given),
    expect: expect.map(name),
    within_seconds: Math.floor(milliseconds(within) / 1000),
    owner: name(expect[0]).split(".")[0],
  }));
  return { name: flow.name, entry: name(flow.entry), terminal: flow.ends.map(name), steps };
}
