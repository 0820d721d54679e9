// Runs a service's handlers in real transactions, without a sidecar or a broker.

import { randomUUID } from "node:crypto";

import { TIMEOUT_MS, transact, type Database } from "../database.ts";
import { allowPatience } from "../deadline.ts";
import { checkSynchronous, type Context, type Effect } from "../effects.ts";
import type { AnyEvent, Input } from "../event.ts";
import { route } from "../http/node.ts";
import { runCron } from "../http/sidecar.ts";
import { execute } from "../operation.ts";
import type { Registry } from "../registry.ts";
import type { Saga } from "../saga.ts";
import { deliverStep, type Step } from "../step.ts";
import type { Service } from "../service.ts";
import { callOut, deliver, giveUp, recordResult, type Posted, type Subscriber } from "../subscriber.ts";
import { runHook } from "../tx.ts";
import { startDatabase } from "./meshctl.ts";
import { occurrenceOf, post, Published, readable } from "./published.ts";
import { withTicket } from "./ticket.ts";

export interface BedOptions<Db> {
  /** Makes the adapter for the test's database. It is needed if the service's `db` is not such a function. */
  db?: (url: string) => Database<Db>;
  /** A database that is migrated already, instead of a throwaway one. */
  url?: string;
  /** The folder with `mesh.toml`; by default it is found from the working directory. */
  project?: string;
}

/** The response to a request, with its effects. */
export interface BedResponse extends Published {
  status: number;
  headers: Record<string, string>;
  body: unknown;
  /** The key or id that the operation has passed to `continueFlow`. */
  continuedFlow?: string;
}

/** The outcome of the transactions that were committed. */
interface Committed {
  effects: Effect[];
  continuedFlow?: string;
}

/** Lets a pure step run as one with SQL does, so that both find the state in the database. */
function inTransaction(step: Step): Step {
  if (step.hasTransaction) return step;
  const run: Step["run"] = (state, tx: object, data) =>
    checkSynchronous(step.run(state, { ...tx, compensates: () => undefined } as never, data), `the step ${step.name}`);
  return { ...step, run };
}

/** The consumers that read an occurrence, each with the version that it gets. */
function deliveriesOf<Consumer extends { event: AnyEvent; service: string }>(
  occurrence: ReturnType<typeof occurrenceOf>,
  consumers: Consumer[],
): { consumer: Consumer; posted: Posted }[] {
  const id = randomUUID();
  return consumers.flatMap((consumer) => {
    const version = readable(occurrence, consumer.event, consumer.service);
    return version ? [{ consumer, posted: post(occurrence, version, id, new Date()) }] : [];
  });
}

/** A service on a PostgreSQL of its own. Each call commits, and returns the effects, which are not delivered any further. */
export class TestBed<Db> {
  readonly #registry: Registry<Db>;
  readonly #database: Database<Db>;
  readonly #stop: () => Promise<void>;

  private constructor(registry: Registry<Db>, database: Database<Db>, stop: () => Promise<void>) {
    this.#registry = registry;
    this.#database = database;
    this.#stop = stop;
  }

  /**
   * Starts a throwaway database, with the `mesh` schema and the service's `migrate`. End the bed with `stop`, or
   * declare it with `await using`.
   *
   * It needs `meshctl` on the `PATH`, or in the variable `MESHCTL`. Jest and Vitest end a test after five seconds, so
   * give the test a longer timeout.
   */
  static async start<Db>(service: Service<Db>, options: BedOptions<NoInfer<Db>> = {}): Promise<TestBed<Db>> {
    allowPatience();
    const { registry } = service;
    const connect = options.db ?? registry.options.db;
    if (typeof connect !== "function") {
      throw new TypeError(
        `the test cannot point ${registry.service} at its own database: pass { db: (url) => ADAPTER }`,
      );
    }
    const server = options.url
      ? { url: options.url, stop: undefined }
      : await startDatabase(registry.service, options.project);
    const database = connect(server.url);
    return new TestBed(registry, database, () => database.close().finally(server.stop));
  }

  /** Runs every subscriber, call and saga step of the event, each as a new delivery. It throws what a handler throws. */
  async deliver<E extends AnyEvent>(event: E, data: Input<E>, context?: Context): Promise<Published> {
    const { service, subscribers, steps } = this.#registry;
    const occurrence = occurrenceOf({ event, data }, service, context);
    const deliveries = deliveriesOf(occurrence, [...subscribers.values(), ...steps.values()]);
    if (deliveries.length === 0) throw new Error(`${service} has no subscriber of ${occurrence.type}`);
    const committed: Committed = { effects: [] };
    for (const { consumer, posted } of deliveries) await this.#handle(consumer, posted, committed);
    return new Published(service, committed.effects);
  }

  /** Runs the function `giveUp` of each call of the event, as if its last attempt had failed with `error`. */
  async giveUp<E extends AnyEvent>(event: E, data: Input<E>, error: string, context?: Context): Promise<Published> {
    const { service, subscribers } = this.#registry;
    const occurrence = occurrenceOf({ event, data }, service, context);
    const calls = [...subscribers.values()].filter(({ options }) => options.giveUp);
    const deliveries = deliveriesOf(occurrence, calls);
    if (deliveries.length === 0) throw new Error(`${service} has no call that gives up for ${occurrence.type}`);
    const committed: Committed = { effects: [] };
    for (const { consumer, posted } of deliveries) {
      const request = { event: withTicket(consumer, posted), idempotency_key: posted.id, error };
      await giveUp(this.#observed(committed), consumer, request);
    }
    return new Published(service, committed.effects);
  }

  /**
   * Sends a request such as `"POST /orders/7/cancel"`. A `context` takes the place of the operation's own option,
   * which may need the web framework's request. An error that would be a 500 is thrown.
   */
  async request(
    line: string,
    body?: unknown,
    headers: Record<string, string> = {},
    context?: Context,
  ): Promise<BedResponse> {
    const [method = "", url = ""] = line.split(" ");
    const committed: Committed = { effects: [] };
    const errors: unknown[] = [];
    const database = this.#observed(committed);
    const operations = new Map(this.#registry.operations);
    for (const [name, operation] of operations) {
      const options = context ? { ...operation.options, context: () => ({ ...context }) } : operation.options;
      // A test is no client, so it passes the queue and has no limit on locks.
      operations.set(name, { ...operation, options, submit: (request) => execute(request) });
    }
    const registry = Object.assign(Object.create(this.#registry) as Registry<Db>, {
      operations,
      database: () => database,
      log: (_: string, error: unknown) => errors.push(error),
    });
    const serve = route(registry, method, url, { only: "operations" });
    if (!serve) {
      const routes = [...registry.operations.values()].map((operation) => operation.route);
      throw new Error(`${registry.service} has no operation for ${line}; it has: ${routes.join(", ") || "none"}`);
    }
    const given = Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]);
    const message = { url, headers: { "content-type": "application/json", ...Object.fromEntries(given) }, socket: {} };
    const response = await serve({ message, raw: message, body: [Buffer.from(JSON.stringify(body) ?? "")] });
    if (errors.length > 0) throw errors[0];
    return Object.assign(new Published(registry.service, committed.effects), response, {
      body: response.body && JSON.parse(response.body),
      continuedFlow: committed.continuedFlow,
    });
  }

  /** Runs a cron schedule as if it were due at that time. */
  cron(name: string, due: Date): Published {
    const { service, crons } = this.#registry;
    const cron = crons.get(name);
    if (!cron) throw new Error(`${service} has no cron schedule named ${name}`);
    return new Published(service, runCron(cron, due));
  }

  /** The stored state of a saga. It is undefined until a step has changed it. */
  state<State>(saga: Saga<State, Db>, key: string | number): Promise<State | undefined> {
    const [database, { service }] = [this.#database, this.#registry];
    return this.transaction((db) => runHook({ database, db }, { service, name: "state" }, () => saga.read(key)));
  }

  /** Runs queries of the test, to prepare rows or to check them. */
  transaction<Result>(work: (db: Db) => PromiseLike<Result>): Promise<Result> {
    return transact(this.#database, TIMEOUT_MS, async (db) => work(db));
  }

  stop(): Promise<void> {
    return this.#stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }

  async #handle(consumer: Subscriber<Db> | Step, posted: Posted, committed: Committed): Promise<unknown> {
    const database = this.#observed(committed);
    const event = withTicket(consumer, posted);
    if ("saga" in consumer) return deliverStep(database, inTransaction(consumer), [event]);
    if (consumer.mode === "claim") return deliver(database, consumer, [event]);
    const answer = await callOut(consumer, posted, posted.id);
    if ("effects" in answer) return committed.effects.push(...answer.effects);
    return recordResult(database, consumer, { event, ...answer });
  }

  /** The database, noting what the functions of `mesh` are given in each transaction that commits. */
  #observed(committed: Committed): Database<Db> {
    const database = this.#database;
    let open: Committed = { effects: [] };
    return {
      close: () => database.close(),
      async transaction(work, timeoutMs) {
        open = { effects: [] };
        const result = await database.transaction(work, timeoutMs);
        committed.effects.push(...open.effects);
        committed.continuedFlow ??= open.continuedFlow;
        return result;
      },
      async query(db, text, values) {
        const [argument = ""] = values;
        if (text.includes("mesh.continue_flow(")) open.continuedFlow = argument;
        if (/mesh\.apply(_step)?\(/.test(text))
          open.effects.push(...(JSON.parse(argument) as { effects: Effect[][] }).effects.flat());
        return database.query(db, text, values);
      },
    };
  }
}
