// Holds the parts of a service, and checks each as it is declared.

import type { Database } from "./database.ts";
import type { CapturedTable, Emitter } from "./effects.ts";
import { checkEvents, qualifiedName, type AnyEvent } from "./event.ts";
import type { Flow } from "./flow.ts";
import { Hint } from "./hint.ts";
import type { PublisherOptions } from "./http/record.ts";
import type { Operation } from "./operation.ts";
import { RequestQueue } from "./queue.ts";
import type { Redo } from "./redo.ts";
import { copyForLog } from "./report.ts";
import type { SagaDefinition, Step } from "./step.ts";
import type { JoinOptions, PublishOptions, Subscriber } from "./subscriber.ts";

const BATCH_MAX = 256;

export interface ServiceOptions<Db> {
  /**
   * An adapter, such as `prisma(client)`, or a function that makes an adapter from the database's URL, such as
   * `postgres`. The library calls the function at the first use, with `MESH_DATABASE_URL`. A `TestBed` calls it with
   * the test's database. A function without a parameter needs no such variable.
   *
   * Inside a handler, using the adapter's pool or client fails. Pass `tx.db`, or see `JoinOptions.joinPool` and
   * `outsideTransaction`.
   *
   * The library watches the adapter's pool, and opens one more connection for its health check:
   *
   * - If a connection breaks, or the server is read-only or out of resources, the library reports an outage. An outage
   *   uses no attempt.
   * - If a begin fails on a connection that was idle, or has no answer there for about two seconds while the server
   *   answers others, it is repeated on a new connection.
   * - If a statement has no answer for three seconds, the library asks the server on a new connection. It goes on
   *   waiting if the statement is running or a pooler is busy.
   * - Otherwise the connection is silent. The library replaces it and the idle connections, reports an outage, and ends
   *   the transaction at the server. Your other queries on that pool also fail when their connection is silent, except
   *   behind a pooler.
   * - Requests of operations hold at most seven eighths of the pool, so that deliveries always get a connection. The
   *   others wait in a queue: see `Service.operation`. Your own routes do not pass through that queue.
   * - If no connection becomes free in ten seconds, or in the pool's `connectionTimeoutMillis`, a delivery waits and a
   *   request whose turn has come gets 503.
   * - If a delivery outlives its `timeout`, the library rolls it back and returns the connection to the pool.
   *
   * With Prisma 6's Rust engine, another driver for Prisma, or a `Database` that you write, the library cannot reach
   * the connection. It still tells outages from failures. But it notices neither silence nor savepoints, and it is up
   * to the adapter to refuse queries after the handler has ended. Handlers share no transactions there, `joinPool`
   * fails, and `outsideTransaction` uses the client's own pool. The library cannot guard the client behind a `Database`
   * that you write. Without `Database.poolUse`, 14 requests run at once, as on a pool of 16.
   */
  db?: Database<Db> | ((url: string) => Database<Db>);
  /**
   * A file of SQL that every `migrate` applies whole, so it must be safe to repeat. Leave it out if another tool
   * migrates your tables. Under Jest, which cannot read `import.meta`, give a path.
   */
  schema?: URL | string;
  /**
   * Lets up to this many deliveries share a transaction, which is faster under load. It is the default of
   * `SubscriberOptions.batch` for each subscriber and saga step, and `batch: 1` opts one of them out. The default and
   * the maximum are 256. Requests share a transaction only if their operation sets `OperationOptions.batch`.
   */
  batch?: number;
  /**
   * Reports a failed handler or request, an overload, and why a part runs alone; by default on the standard error. It
   * gets a copy of the error, without secrets and without the values of the event or the request.
   */
  log?: (message: string, error: unknown) => void;
}

export interface TableOptions {
  /**
   * Each column with the field of the flow's events or requests that selects by it. Without one, all rows are captured.
   */
  keys?: Readonly<Record<string, string>>;
  /** The columns that get pseudonyms, besides those that are named like a personal field of an event. */
  personal?: readonly string[];
  /**
   * Records the rows as each delivery and each recorded request finds them, which costs each handler two more
   * statements. The fields of `keys` have to be in the handler's own event or request, or in the rows of an earlier
   * table with `asFound`. Other rows are those of the time of the capture.
   */
  asFound?: boolean;
}

export interface Cron extends Emitter {
  readonly schedule: string;
  readonly timeZone: string;
  readonly latestOnly: boolean;
  readonly run: (effects: never, due: Date) => unknown;
}

export class Registry<Db> {
  readonly service: string;
  readonly options: ServiceOptions<Db>;
  readonly subscribers: Map<string, Subscriber<Db>> = new Map();
  readonly sagas: Map<string, SagaDefinition> = new Map();
  readonly steps: Map<string, Step> = new Map();
  readonly operations: Map<string, Operation<Db>> = new Map();
  readonly crons: Map<string, Cron> = new Map();
  readonly publishers: (Emitter & { readonly options: PublisherOptions })[] = [];
  readonly tables: CapturedTable[] = [];
  readonly redos: Redo[] = [];
  readonly drafts: AnyEvent[] = [];
  readonly flows: Flow[] = [];
  /** The requests that wait for an outcome. */
  readonly waits: Set<AbortController> = new Set();
  readonly hint: Hint = new Hint();
  readonly queue: RequestQueue = new RequestQueue(
    () => this.connected?.poolUse?.()?.most,
    () => this.log("is overloaded:", "requests arrive faster than they are served, so the excess gets 503"),
  );
  isStopping = false;
  /** The adapter in use, once there is one. */
  connected: Database<Db> | undefined;
  readonly #kinds = new Map<string, string>();

  constructor(service: string, options: ServiceOptions<Db>) {
    if (!/^[a-z][a-z0-9_]{0,31}$/.test(service)) {
      throw new TypeError(
        `${JSON.stringify(service)} is no service name: use at most 32 lower-case letters, digits and _`,
      );
    }
    this.service = service;
    this.options = options;
    this.batchOf(`the service ${service}`, { batch: options.batch });
    this.connected = typeof options.db === "function" ? undefined : options.db;
  }

  /** Connects at the first use, so that describing a service needs no database. */
  database(url: string | undefined = process.env.MESH_DATABASE_URL): Database<Db> {
    if (this.connected) return this.connected;
    const { db } = this.options;
    if (typeof db !== "function") throw new TypeError(`the service ${this.service} has no option \`db\``);
    if (!url && db.length > 0) {
      throw new Error(`MESH_DATABASE_URL is not set: start ${this.service} with \`meshctl dev\`, or set it`);
    }
    return (this.connected = db(url as string));
  }

  /** Gives the waiting requests their first replies, so that they do not delay the shutdown. */
  stop(): void {
    this.isStopping = true;
    for (const wait of this.waits) wait.abort();
  }

  /** `given` is the JSON that the handler has got, whose values are masked except for the event's `key`. */
  log(what: string, error: unknown, given?: unknown, key?: string): void {
    (this.options.log ?? console.error)(`${this.service}: ${what}`, copyForLog(error, given, key));
  }

  checkDatabase(what: string): void {
    if (!this.options.db)
      throw new TypeError(`${what} needs a transaction: give the service ${this.service} the option \`db\``);
  }

  /** Checks a part's option `batch`, and gives it or else the service's. */
  batchOf(what: string, options: JoinOptions & { batch?: number }): number {
    const { joinPool, batch = joinPool ? 1 : (this.options.batch ?? BATCH_MAX) } = options;
    if (joinPool && batch !== 1) throw new TypeError(`${what} has \`joinPool\`, so it cannot be batched: remove \`batch\``);
    if (Number.isInteger(batch) && batch >= 1 && batch <= BATCH_MAX) return batch;
    throw new RangeError(`${what}: \`batch\` must be an integer from 1 to ${BATCH_MAX}`);
  }

  checkName(kind: string, name: string): void {
    const limit = kind === "step" ? 68 : 32;
    if (!/^[a-z][a-z0-9_-]*$/.test(name) || name.length > limit) {
      const rule = `at most ${limit} lower-case letters, digits, - and _`;
      const remedy = kind === "step" || kind === "operation" ? `give it a \`name\` of ${rule}` : `use ${rule}`;
      throw new TypeError(`the ${kind} cannot be named ${JSON.stringify(name)}: ${remedy}`);
    }
  }

  checkOwn(events: readonly AnyEvent[], what: string): void {
    checkEvents(events, what);
    const foreign = events.find((event) => !qualifiedName(event, this.service).startsWith(`${this.service}.`));
    if (foreign)
      throw new TypeError(`${what} cannot publish ${foreign.name}: ${this.service} publishes only its own events`);
  }

  /** Checks a part that can publish, and reserves its name. */
  emitter(
    kind: string,
    name: string,
    options: PublishOptions<AnyEvent> & JoinOptions,
    run: unknown,
    ...consumed: AnyEvent[]
  ): Emitter {
    const what = `the ${kind} ${name}`;
    const publishes = options?.publishes ?? [];
    if (typeof run !== "function") throw new TypeError(`${what} needs options, at least {}, and then a function`);
    checkEvents(consumed, what);
    this.checkOwn(publishes, what);
    this.checkName(kind, name);
    const taken = this.#kinds.get(name);
    if (taken)
      throw new TypeError(`${what} has the name of another ${taken} of ${this.service}: give it its own \`name\``);
    this.#kinds.set(name, kind);
    return { service: this.service, name, publishes, joinPool: options?.joinPool, tables: this.tables };
  }
}
