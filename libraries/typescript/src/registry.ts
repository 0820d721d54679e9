// Holds the parts of a service, and checks each as it is declared.

import type { Database } from "./database.ts";
import type { Emitter } from "./effects.ts";
import { checkEvents, qualifiedName, type AnyEvent } from "./event.ts";
import type { Flow } from "./flow.ts";
import type { PublisherOptions } from "./http/record.ts";
import type { Operation } from "./operation.ts";
import type { Redo } from "./redo.ts";
import type { SagaDefinition, Step } from "./saga.ts";
import type { PublishOptions, Subscriber } from "./subscriber.ts";

export interface ServiceOptions<Db> {
  /** An adapter, such as `prisma(client)`, or a function that makes one from the database's URL, such as `postgres`. */
  db?: Database<Db> | ((url: string) => Database<Db>);
  /** A file of SQL for `migrate`, which must be safe to repeat. Leave it out if another tool migrates your tables. */
  schema?: URL | string;
  /** Reports a failed handler or request; by default on the standard error. */
  log?: (message: string, error: unknown) => void;
}

export interface TableOptions {
  /**
   * Each column with the field of the flow's events or requests that selects by it. Without one, all rows are captured.
   */
  keys?: Readonly<Record<string, string>>;
  /** The columns that get pseudonyms, besides those that are named like a personal field of an event. */
  personal?: readonly string[];
}

export interface Cron extends Emitter {
  readonly schedule: string;
  readonly timeZone: string;
  readonly run: (effects: never, due: Date) => unknown;
}

export class Registry<Db> {
  readonly service: string;
  readonly options: ServiceOptions<Db>;
  readonly subscribers = new Map<string, Subscriber<Db>>();
  readonly sagas = new Map<string, SagaDefinition>();
  readonly steps = new Map<string, Step>();
  readonly operations = new Map<string, Operation<Db>>();
  readonly crons = new Map<string, Cron>();
  readonly publishers: (Emitter & { readonly options: PublisherOptions })[] = [];
  readonly tables: (TableOptions & { readonly name: string })[] = [];
  readonly redos: Redo[] = [];
  readonly drafts: AnyEvent[] = [];
  readonly flows: Flow[] = [];
  /** The requests that wait for an outcome. */
  readonly waits = new Set<AbortController>();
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
    this.connected = typeof options.db === "function" ? undefined : options.db;
  }

  /** Connects at the first use, so that describing a service needs no database. */
  database(url = process.env.MESH_DATABASE_URL): Database<Db> {
    if (this.connected) return this.connected;
    const { db } = this.options;
    if (typeof db !== "function") throw new TypeError(`the service ${this.service} has no option \`db\``);
    if (!url) throw new Error(`MESH_DATABASE_URL is not set: start ${this.service} with \`meshctl dev\`, or set it`);
    return (this.connected = db(url));
  }

  /** Gives the waiting requests their first replies, so that they do not delay the shutdown. */
  stop(): void {
    this.isStopping = true;
    for (const wait of this.waits) wait.abort();
  }

  log(what: string, error: unknown): void {
    (this.options.log ?? console.error)(`${this.service}: ${what}`, error);
  }

  checkDatabase(what: string): void {
    if (!this.options.db)
      throw new TypeError(`${what} needs a transaction: give the service ${this.service} the option \`db\``);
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
    options: PublishOptions<AnyEvent>,
    run: unknown,
    ...consumed: AnyEvent[]
  ): Emitter {
    const [what, publishes] = [`the ${kind} ${name}`, options?.publishes ?? []];
    if (typeof run !== "function") throw new TypeError(`${what} needs options, at least {}, and then a function`);
    checkEvents(consumed, what);
    this.checkOwn(publishes, what);
    this.checkName(kind, name);
    const taken = this.#kinds.get(name);
    if (taken)
      throw new TypeError(`${what} has the name of another ${taken} of ${this.service}: give it its own \`name\``);
    this.#kinds.set(name, kind);
    return { service: this.service, name, publishes };
  }
}
