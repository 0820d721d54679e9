// Runs a service's handlers in real transactions, without a sidecar or a broker.

import { randomUUID } from "node:crypto";

import { TIMEOUT_MS, transact, type Database } from "../database.ts";
import { publishes } from "../describe.ts";
import type { Context, Effect, Emitter } from "../effects.ts";
import type { AnyEvent, Input } from "../event.ts";
import { route } from "../http/node.ts";
import { runCron } from "../http/sidecar.ts";
import type { Registry } from "../registry.ts";
import type { Service } from "../service.ts";
import { callOut, deliver, recordResult, type Posted } from "../subscriber.ts";
import { occurrenceOf, post, Published, readable } from "./published.ts";
import { startDatabase } from "./server.ts";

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

  /** Starts the database, with the `mesh` schema and the service's `migrate`. End with `stop`, or declare it with `await using`. */
  static async start<Db>(service: Service<Db>, options: BedOptions<NoInfer<Db>> = {}): Promise<TestBed<Db>> {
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

  /** Runs every subscriber and call of the event, each as a new delivery. It throws what a handler throws. */
  async deliver<E extends AnyEvent>(event: E, data: Input<E>, context?: Context): Promise<Published> {
    const { service, subscribers } = this.#registry;
    const occurrence = occurrenceOf({ event, data }, service, context);
    const consumers = [...subscribers.values()].flatMap((subscriber) => {
      const version = readable(occurrence, subscriber.event, service);
      return version ? [{ subscriber, version }] : [];
    });
    if (consumers.length === 0)
      throw new Error(`${service} has no subscriber of ${occurrence.type}; test a saga with SagaTest`);
    const [effects, id] = [[] as Effect[], randomUUID()];
    for (const { subscriber, version } of consumers) {
      const posted = post(occurrence, version, id, new Date());
      if (subscriber.mode === "reply") {
        const answer = await callOut(subscriber, posted, posted.id);
        if ("effects" in answer) {
          effects.push(...answer.effects);
        } else {
          const event = { ...posted, delivery: await this.#ticket(subscriber, posted) };
          await recordResult(this.#observed(effects), subscriber, { event, ...answer });
        }
      } else {
        const delivery = await this.#ticket(subscriber, posted);
        await deliver(this.#observed(effects), subscriber, [{ ...posted, delivery }]);
      }
    }
    return new Published(service, effects);
  }

  /** Sends a request such as `"POST /orders/7/cancel"`. An error that would be a 500 is thrown. */
  async request(line: string, body?: unknown, headers: Record<string, string> = {}): Promise<BedResponse> {
    const [method = "", url = ""] = line.split(" ");
    const [effects, errors] = [[] as Effect[], [] as unknown[]];
    const database = this.#observed(effects);
    const registry = Object.assign(Object.create(this.#registry) as Registry<Db>, {
      database: () => database,
      log: (_: string, error: unknown) => errors.push(error),
    });
    const serve = route(registry, method, url, { only: "operations" });
    if (!serve) {
      const routes = [...registry.operations.values()].map((operation) => operation.route);
      throw new Error(`${registry.service} has no operation for ${line}; it has: ${routes.join(", ") || "none"}`);
    }
    const given = Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]);
    const message = { headers: { "content-type": "application/json", ...Object.fromEntries(given) }, socket: {} };
    const response = await serve({ message, raw: message, body: [Buffer.from(JSON.stringify(body) ?? "")] });
    if (errors.length > 0) throw errors[0];
    return Object.assign(new Published(registry.service, effects), response, {
      body: response.body && JSON.parse(response.body),
    });
  }

  /** Runs a cron schedule as if it were due at that time. */
  cron(name: string, due: Date): Published {
    const { service, crons } = this.#registry;
    const cron = crons.get(name);
    if (!cron) throw new Error(`${service} has no cron schedule named ${name}`);
    return new Published(service, runCron(cron, due));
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

  /** The attribute `delivery`, as the sidecar would write it. */
  async #ticket(subscriber: Emitter, { id, subject: key, correlationid: flow }: Posted): Promise<string> {
    const started = "select extract(epoch from pg_postmaster_start_time())::text as server";
    const [row] = await this.transaction((db) => this.#database.query(db, started, []));
    const { service, name } = subscriber;
    const handler = {
      service,
      subscriber: name,
      emitter: `${name}@0`,
      publishes: publishes(subscriber),
      timeout_ms: 0,
    };
    return JSON.stringify({ ...handler, ...row, attempt: 1, id, occurrence: id, key, content: 0, flow, hops: 0 });
  }

  /** The database, noting the effects that are committed. */
  #observed(committed: Effect[]): Database<Db> {
    const database = this.#database;
    let applied: Effect[] = [];
    return {
      close: () => database.close(),
      async transaction(work, timeoutMs) {
        applied = [];
        const result = await database.transaction(work, timeoutMs);
        committed.push(...applied);
        return result;
      },
      async query(db, text, values) {
        if (text.includes("mesh.apply("))
          applied.push(...(JSON.parse(values[0] ?? "") as { effects: Effect[][] }).effects.flat());
        return database.query(db, text, values);
      },
    };
  }
}
