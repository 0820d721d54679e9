// The service, on which an application declares its parts.

import type { z } from "zod";

import { queueRequests } from "./batch/requests.ts";
import { milliseconds } from "./duration.ts";
import type { Publishing, RequestTx } from "./effects.ts";
import type { AnyEvent, Data } from "./event.ts";
import type { Flow } from "./flow.ts";
import type { PublisherOptions } from "./http/record.ts";
import { LockLimit } from "./lock-limit.ts";
import { main, type Address } from "./main.ts";
import { WAIT_SECONDS_MAX, type OperationOptions } from "./operation.ts";
import { declarePublisher, type Publisher } from "./publisher.ts";
import { redoable, type Redoable } from "./redo.ts";
import { Registry, type ServiceOptions, type TableOptions } from "./registry.ts";
import { parseRoute, pathOf, type PathOf, type Route } from "./route.ts";
import { Saga } from "./saga.ts";
import { personalFields } from "./schema.ts";
import type { Secrets } from "./secrets.ts";
import type { SagaOptions } from "./state.ts";
import type {
  Call,
  CallOptions,
  Delivery,
  GiveUpOptions,
  JoinOptions,
  PublishOptions,
  SubscriberOptions,
} from "./subscriber.ts";

export interface CronOptions<Declared extends AnyEvent> extends PublishOptions<Declared> {
  /** The IANA time zone of the schedule. The default is UTC. */
  timeZone?: string;
  /** Makes up only the latest of the runs that were missed. By default they are made up in order, up to the latest 1,000. */
  latestOnly?: boolean;
}

/** A service. The names of its parts are stored with their work, so a renamed part is a new one. */
export class Service<Db> {
  /** @internal */
  readonly registry: Registry<Db>;

  constructor(name: string, options: ServiceOptions<Db>) {
    this.registry = new Registry(name, options);
  }

  /**
   * Handles an event in a transaction. Your writes through `tx.db` and your events are committed once, however often
   * the event is delivered. It has the isolation level that your database, role, pool or ORM sets.
   *
   * - If the handler returns, the delivery is done.
   * - If it throws `Reject`, or a body does not fit its type, the event becomes a dead letter.
   * - If it throws `RetryAfter`, or the database is unavailable, the delivery waits and uses no attempt.
   * - After a serialization failure or a deadlock it runs again, which uses no attempt either.
   * - If it throws anything else, the delivery is retried, and becomes a dead letter after `attempts`.
   * - If it catches a database error and returns, the delivery is retried too, because PostgreSQL can commit nothing
   *   after an error. Use a savepoint to go on: see `Tx.db`.
   *
   * If `@opentelemetry/api` is installed, each handler runs in a span that continues its event's trace.
   */
  subscriber<Consumed extends AnyEvent, Declared extends AnyEvent = never>(
    name: string,
    event: Consumed,
    options: SubscriberOptions<Db, Declared>,
    handle: (tx: Delivery<Db, NoInfer<Declared>>, event: Data<Consumed>) => unknown,
  ): void {
    const { registry } = this;
    registry.checkDatabase(`the subscriber ${name}`);
    const emitter = registry.emitter("subscriber", name, options, handle, event);
    const batch = registry.batchOf(`the subscriber ${name}`, options);
    registry.subscribers.set(name, { ...emitter, event, mode: "claim", options: { ...options, batch }, handle });
  }

  /**
   * Calls another system, outside any transaction. The call may repeat after a crash, so pass on `call.idempotencyKey`.
   * The events of its first success are published once.
   *
   * Publish an event when the other system refuses, and throw when you do not know the outcome. A replay makes no call.
   *
   * To write the outcome to your tables, give its Zod type as the option `result`, and pass `record`. The call then
   * returns the result and publishes nothing, and the sidecar stores the first result. `record` runs like a subscriber
   * and does the publishing. If `record` fails, it is retried without another call.
   */
  call<Consumed extends AnyEvent, Declared extends AnyEvent = never, Result extends z.ZodType = z.ZodUnknown>(
    name: string,
    event: Consumed,
    options: CallOptions<Declared> &
      GiveUpOptions<Delivery<Db, NoInfer<Declared>>, Data<NoInfer<Consumed>>> & { result?: Result },
    handle: (
      call: Call<NoInfer<Declared>>,
      event: Data<Consumed>,
    ) => z.input<NoInfer<Result>> | Promise<z.input<NoInfer<Result>>>,
    record?: (tx: Delivery<Db, NoInfer<Declared>>, event: Data<Consumed>, result: z.output<NoInfer<Result>>) => unknown,
  ): void {
    const { registry } = this;
    const emitter = registry.emitter("call", name, options, handle, event);
    const recorded = record && options.result && { result: options.result, record };
    if (!recorded && (record || options.result)) {
      throw new TypeError(`the call ${name} needs both the option \`result\` and a function that records it`);
    }
    if ((options.giveUp ?? options.giveUpAfter) !== undefined && typeof options.giveUp !== "function") {
      throw new TypeError(`the call ${name} needs a function as its option \`giveUp\``);
    }
    if (recorded || options.giveUp) registry.checkDatabase(`the call ${name}`);
    registry.subscribers.set(name, { ...emitter, event, mode: "reply", options, handle, recorded });
  }

  /**
   * Handles an HTTP request in one transaction. A request that is repeated with its `Idempotency-Key` has no second
   * effect, and gets the first response: see the option `user`. Requests are recorded without their secrets, so that
   * `meshctl replay` and `explore` can run them.
   *
   * The route is like `"POST /trips/{id}/cancel"`, and its parameters are the handler's third argument. For a request
   * without a body, pass `z.undefined()` as `body`.
   *
   * The client gets:
   *
   * - 202 for `Reply.accepted`, 201 for `Reply.created`, 200 for a plain value, and 204 if you return nothing. A reply
   *   cannot hold a `Map`, a `Set` or `NaN`.
   * - The problem details of a `Problem` that you throw, after a rollback.
   * - 422 with each invalid field if the body does not fit its type, 400 or 415 if it is not JSON, and 413 if it
   *   exceeds 256 KiB. The handler does not run.
   * - 409 after a unique violation, and 503 after a deadlock or a serialization failure. In these cases the handler
   *   first runs up to three times in all, so keep outside effects out of it.
   * - 503 with `Retry-After` if the request has waited two seconds for its turn. The service is then overloaded: until
   *   its queue is empty, the newest request goes first, and none waits longer than 250 ms. A request whose client has
   *   left does not begin, but one that has begun finishes.
   * - 503 with `Retry-After` if a statement has waited two seconds for a lock. The operation's requests then wait only
   *   100 ms, until none has timed out for two seconds. To wait longer, run `set local lock_timeout`.
   * - 503 if the database is unavailable or cancels a statement, and 500 for any other error. The cause goes to the
   *   log.
   *
   * A handler that sends no statement for 30 seconds is rolled back. To pause for longer, run `set local
   * idle_in_transaction_session_timeout`.
   */
  operation<Text extends Route, Body extends z.ZodType, Declared extends AnyEvent = never, Path = PathOf<Text>>(
    route: Text,
    body: Body,
    options: OperationOptions<Db, Declared, Path>,
    handle: (tx: RequestTx<Db, NoInfer<Declared>>, body: z.output<Body>, path: NoInfer<Path>) => unknown,
  ): Redoable<Db, Declared> {
    const { registry } = this;
    const pattern = parseRoute(route);
    const shape = (of: typeof pattern) => `${of.method} ${pathOf(of, () => "{}")}`;
    const twin = [...registry.operations.values()].find((other) => shape(other.pattern) === shape(pattern));
    if (twin) throw new TypeError(`${route} is the route of the operation ${twin.name} already`);
    if (typeof body?.safeParse !== "function") {
      throw new TypeError(
        `${route} needs the Zod type of its body, such as an event's .schema, or z.undefined() for none`,
      );
    }
    registry.checkDatabase(route);
    const name = options.name ?? (route.toLowerCase().match(/[a-z0-9]+/g) ?? []).join("-");
    const emitter = registry.emitter("operation", name, options, handle);
    const lanes = [Promise.resolve(), Promise.resolve()];
    const submit = queueRequests(registry, registry.batchOf(route, { ...options, batch: options.batch ?? 1 }));
    const waitSeconds = Math.min(milliseconds(options.wait ?? 0) / 1000, WAIT_SECONDS_MAX);
    let found: Secrets | undefined;
    // The fields of a recursive type cannot be read while it is being declared.
    const secrets = () => {
      const marked = () => [body, options.path].flatMap((type) => (type ? personalFields(type) : []));
      return (found ??= { personal: [...marked(), ...(options.personal ?? [])], secret: options.secret });
    };
    const lockLimit = new LockLimit();
    const operation = { ...emitter, route, pattern, body, options, handle, secrets, waitSeconds, lanes, lockLimit, submit };
    registry.operations.set(name, operation);
    return redoable({}, operation, registry.redos);
  }

  /**
   * Declares a saga. Add its steps with `on`.
   *
   * `state` is a Zod object in which every field has a default or is optional, because any step can be the first. The
   * sidecar stores a state for each key, and commits it with the step's events.
   */
  saga<State extends object>(
    name: string,
    state: z.ZodType<State>,
    options: SagaOptions<NoInfer<State>> = {},
  ): Saga<State, Db> {
    const registry = this.registry as Registry<unknown>;
    registry.checkName("saga", name);
    if (registry.sagas.has(name)) throw new TypeError(`${registry.service} has a saga named ${name} already`);
    const saga = new Saga<State, Db>(registry, name, state, options);
    registry.sagas.set(name, saga.definition);
    return saga;
  }

  /** Publishes on a schedule such as `"0 18 * * MON-FRI"`, once for each run. Put `due` in the key, so that each run is a flow. */
  cron<Declared extends AnyEvent = never>(
    name: string,
    schedule: string,
    options: CronOptions<Declared>,
    run: (effects: Publishing<NoInfer<Declared>>, due: Date) => undefined | void,
  ): void {
    const emitter = this.registry.emitter("cron schedule", name, options, run);
    const { timeZone = "UTC", latestOnly = false } = options;
    this.registry.crons.set(name, { ...emitter, schedule, timeZone, latestOnly, run });
  }

  /**
   * Declares code that publishes from its own transactions, such as an existing route or an import job. Like an
   * operation, a publisher has `tx.continueFlow` and `redo`. Its option `joinPool` applies to that redo.
   */
  publisher<Declared extends AnyEvent>(
    name: string,
    publishes: readonly Declared[],
    options: PublisherOptions & JoinOptions = {},
  ): Publisher<Db, Declared> & Redoable<Db, Declared> {
    return declarePublisher(this.registry, name, publishes, options);
  }

  /** Adds rows of a table to the captures of flows, for handlers that read rows which the flow did not create. */
  capture(table: string, options: TableOptions = {}): void {
    const { asFound, ...selection } = options;
    this.registry.tables.push({ ...selection, name: table, ...(asFound && { as_found: true }) });
  }

  /** Declares an event of this service that nothing publishes yet, or that only operators publish. */
  event(event: AnyEvent): void {
    this.registry.checkOwn([event], "event()");
    this.registry.drafts.push(event);
  }

  /** Gives a flow a name and deadlines. `meshctl flows` and the observer follow it without this too. */
  flow(flow: Flow): void {
    this.registry.flows.push(flow);
  }

  /**
   * Describes the service or applies its `schema` if `meshctl` asks for that, and exits. Otherwise it serves on `MESH_LISTEN`
   * until SIGTERM. An application that has mounted the service passes its own `listen`.
   *
   * At SIGTERM or SIGINT, the server stops listening, the requests in flight finish, and the process exits. If you pass
   * `listen` and also handle that signal, closing the server and exiting are left to you.
   */
  main(listen?: (address: Address) => unknown): Promise<void> {
    return main(this.registry, listen);
  }
}

/** Begins a service, under its name in `mesh.toml`. */
export function service<Db = never>(name: string, options: ServiceOptions<Db> = {}): Service<Db> {
  return new Service(name, options);
}
