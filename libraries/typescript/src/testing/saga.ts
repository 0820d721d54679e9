// Runs a saga in memory.

import { milliseconds, type Duration } from "../duration.ts";
import { uuidV5, type Context, type Effect } from "../effects.ts";
import { messageOf } from "../errors.ts";
import type { AnyEvent, Input, Sample } from "../event.ts";
import { lowerUuid } from "../json.ts";
import type { Saga } from "../saga.ts";
import { runStep, type SagaDefinition, type Step } from "../step.ts";
import { load } from "../state.ts";
import { nameOf, NAMESPACE, occurrenceOf, post, Published, readable, sagaKey, type Occurrence } from "./published.ts";

/** Eight events have 40,320 orders. */
const PERMUTED_MAX = 8;
const HOPS_MAX = 32;
const UNDELAYED_MAX = 10_000;

type Scheduled = Extract<Effect, { do: "schedule" }>;

function* orders<Item>(items: readonly Item[]): Generator<Item[]> {
  if (items.length === 0) yield [];
  for (const [index, first] of items.entries()) {
    for (const rest of orders(items.toSpliced(index, 1))) yield [first, ...rest];
  }
}

/**
 * Runs a saga without a database or a broker, on a clock that starts at the Unix epoch. As in a service, states and events pass
 * through JSON, the saga consumes its own events, and its end cancels what it had scheduled.
 * `scheduled` gives what is still due. A step with SQL needs a `TestBed`.
 */
export class SagaTest<State> extends Published {
  readonly #saga: SagaDefinition;
  readonly #states = new Map<string, unknown>();
  /** The keys of the ended states. */
  readonly #ended = new Set<string>();
  readonly #due = new Map<Scheduled, number>();
  #now = 0;
  #delivered = 0;

  constructor(saga: Saga<State>) {
    super(saga.definition.service, []);
    this.#saga = saga.definition;
  }

  /** Delivers up to eight events in every order, each time after those of `first`, and checks the result. An error names its order. */
  static everyOrder<State>(
    saga: Saga<State>,
    events: readonly Sample[],
    check: (test: SagaTest<State>) => undefined | void,
    { first = [] }: { first?: readonly Sample[] } = {},
  ): void {
    if (events.length > PERMUTED_MAX)
      throw new RangeError(`${events.length} events have too many orders: pass at most ${PERMUTED_MAX}`);
    for (const order of orders(events)) {
      try {
        const test = new SagaTest(saga);
        for (const { event, data } of [...first, ...order]) test.deliver(event, data as never);
        if ((check(test) as unknown) instanceof Promise) throw new TypeError("the check must not be async");
      } catch (cause) {
        const names = order.map((sample) => `${sample.event.name} (${events.indexOf(sample) + 1})`);
        throw new Error(`in the order ${names.join(", ")}: ${messageOf(cause)}`, { cause });
      }
    }
  }

  /** Delivers an event, and then those that the saga publishes for itself. */
  deliver<E extends AnyEvent>(event: E, data: Input<E>, context?: Context): this {
    const { name, service, steps } = this.#saga;
    const occurrence = occurrenceOf({ event, data }, service, context);
    if (!steps.some((step) => readable(occurrence, step.event, service))) {
      throw new Error(`the saga ${name} has no step for ${occurrence.type}`);
    }
    this.#propagate(occurrence);
    return this;
  }

  /** Moves the clock, and delivers the scheduled events as they fall due. */
  advance(by: Duration): this {
    const until = this.#now + milliseconds(by);
    for (let undelayed = 0; ;) {
      const [next] = [...this.#due].filter(([, due]) => due <= until).sort(([, a], [, b]) => a - b);
      if (!next) break;
      const [effect, due] = next;
      undelayed = due > this.#now ? 0 : undelayed + 1;
      if (undelayed > UNDELAYED_MAX) throw new Error(`the saga loops on ${nameOf(effect)}`);
      this.#now = due;
      this.#unschedule((other) => other === effect);
      const { delay_ms: _delay, due_at: _due, ...occurrence } = effect;
      this.effects.push({ ...occurrence, do: "publish" });
      this.#propagate(occurrence);
    }
    this.#now = until;
    return this;
  }

  /** The state of a key. It is undefined until a step has changed it. */
  state(key: string | number): State | undefined {
    const json = this.#states.get(lowerUuid(String(key)));
    return json ? (load(this.#saga, json, this.#saga.version) as State) : undefined;
  }

  #propagate(first: Occurrence): void {
    const queue: [Occurrence, number][] = [[first, 0]];
    for (const [occurrence, hops] of queue) {
      if (hops > HOPS_MAX) throw new Error(`the saga loops on ${nameOf(occurrence)}`);
      // Ids depend only on the count, so that a test is repeatable.
      const id = uuidV5(NAMESPACE, `event ${++this.#delivered}`);
      for (const effect of this.#saga.steps.flatMap((step) => this.#run(step, occurrence, id))) {
        if (effect.do === "publish") queue.push([effect, hops + 1]);
      }
    }
  }

  #run(step: Step, occurrence: Occurrence, id: string): Effect[] {
    const { service, version } = this.#saga;
    const read = readable(occurrence, step.event, service);
    if (!read) return [];
    if (step.hasTransaction) {
      throw new Error(`the step ${step.name} runs SQL, and a SagaTest has no database: deliver its event to a TestBed`);
    }
    const event = post(occurrence, read, id, new Date(this.#now));
    const key = lowerUuid(sagaKey(step, event));
    const request = { event, key, state: this.#states.get(key) ?? null, version, seed: uuidV5(event.id, step.name) };
    const { state, ended, effects } = runStep(step, request);
    if (state !== null) this.#states.set(key, state);
    if (ended && !this.#ended.has(key)) this.#unschedule((other) => lowerUuid(other.key) === key);
    for (const effect of effects) this.#apply(effect, occurrence.context);
    if (ended) this.#ended.add(key);
    else this.#ended.delete(key);
    return effects;
  }

  #apply(effect: Effect, inherited: Context | undefined): void {
    this.effects.push(effect);
    if (effect.do === "cancel") {
      const key = lowerUuid(effect.key);
      const name = `${effect.event}.`;
      return this.#unschedule((other) => lowerUuid(other.key) === key && other.type.startsWith(name));
    }
    effect.context = { ...inherited, ...effect.context };
    if (effect.do === "publish") return;
    const due = effect.due_at ? Date.parse(effect.due_at) : this.#now + (effect.delay_ms ?? 0);
    this.#due.set(effect, Math.max(due, this.#now));
  }

  #unschedule(matches: (effect: Scheduled) => boolean): void {
    for (const effect of [...this.#due.keys()].filter(matches)) {
      this.#due.delete(effect);
      this.effects.splice(this.effects.indexOf(effect), 1);
    }
  }
}
