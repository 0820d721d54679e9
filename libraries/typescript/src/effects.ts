// Effects: the events that a handler publishes, schedules and cancels. They stay in memory until the handler has returned.

import { createHash } from "node:crypto";

import { milliseconds, type Duration } from "./duration.ts";
import { Reject } from "./errors.ts";
import { encode, qualifiedName, typeOf, type AnyEvent, type Input, type Version } from "./event.ts";

type Undeclared<E extends AnyEvent, Declared extends AnyEvent> = Exclude<E["name"], Declared["name"]>;

/** `E` if it is among the `Declared` events, and otherwise a text that the compiler shows in its error. */
export type IfDeclared<E extends AnyEvent, Declared extends AnyEvent> = [Undeclared<E, Declared>] extends [never]
  ? E
  : `add ${Undeclared<E, Declared>} to the option publishes`;

/** The values that each event of a flow inherits, such as a tenant. */
export type Context = Readonly<Record<string, string | undefined>>;

/** The CloudEvents attributes of the event that is being handled. */
export interface Envelope {
  readonly id: string;
  /** The type as it was published, before any upcast: `orders.order_placed.v1`. */
  readonly type: string;
  readonly source: string;
  /** The key. */
  readonly subject: string;
  /** When it was published, in RFC 3339. */
  readonly time: string;
  /** The flow. */
  readonly correlationid: string;
  readonly causationid?: string;
  readonly traceparent?: string;
  readonly tracestate?: string;
  /** Counts the attempts of this delivery, from 1. */
  readonly attempt: number;
  readonly [attribute: string]: unknown;
}

/** The means that every handler has. `Declared` is the union of its `publishes`. */
export interface Publishing<Declared extends AnyEvent = never> {
  /** Checks the body, and publishes the event if and when the handler's work is committed. */
  publish<E extends AnyEvent>(event: IfDeclared<E, Declared>, data: Input<E>): void;
  /** The values that the flow inherits, such as `context.tenant`. */
  readonly context: Context;
  /** Adds a value to the context of the events that follow, or replaces one. */
  setContext(name: string, value: string): void;
  /** Has no value. With it, the compiler refuses to pass this to a function that may publish more. */
  readonly "~publishes"?: (name: Declared["name"]) => void;
}

/** The effects that are committed with a handler's claim. */
export interface Effects<Declared extends AnyEvent = never> extends Publishing<Declared> {
  /** Publishes the event as the first of a flow of its own, which has its key. The tools link the two flows. */
  startFlow<E extends AnyEvent>(event: IfDeclared<E, Declared>, data: Input<E>): void;
  /** Publishes the event after a delay, or at a time. */
  schedule<E extends AnyEvent>(event: IfDeclared<E, Declared>, data: Input<E>, when: Duration | Date): void;
  /** Cancels the scheduled events of this name and key. One may be on its way already. */
  cancelScheduled(event: AnyEvent, key: string | number): void;
  /** A UUID that is the same whenever this work is repeated or replayed, and differs for each label. */
  deriveId(label: string): string;
}

/** A handler's transaction. */
export interface Tx<Db, Declared extends AnyEvent = never> extends Effects<Declared> {
  /**
   * The ORM's own transaction. The library commits it, so neither commit nor roll back yourself. Pass it to the code
   * that the handler calls, because the adapter's pool or client fails in a handler: see `JoinOptions.joinPool`.
   *
   * Await every query. Once the handler has returned or thrown, `db` and everything made from it refuse further use. So
   * when one branch of a `Promise.all` fails, the other branches commit nothing.
   *
   * To go on after a database error, use a savepoint: `db.transaction` in Drizzle and TypeORM, `db.$transaction` in
   * Prisma 7.5 or newer, or else the statements `savepoint` and `rollback to`. Rolling it back also drops the events
   * that you have published, scheduled or cancelled since it began.
   */
  readonly db: Db;
}

/** The transaction of an operation or a named publisher. */
export interface RequestTx<Db, Declared extends AnyEvent = never> extends Tx<Db, Declared> {
  /**
   * Puts this request's events into the flow that began with this key, or has this id, as a webhook's answer needs.
   *
   * The events get that flow's context. If the service knows several flows with this key, and no field of the event
   * shows which is meant, the request fails. Put the kind before the key then, as in `"order 1"`.
   */
  continueFlow(key: string | number): void;
}

type Staged = Version & { key: string; key_field?: string; is_entry?: true; older?: Version[]; context?: Context };

/** An effect as the protocol has it. */
export type Effect =
  | ({ do: "publish"; starts_flow?: true } & Staged)
  | ({ do: "schedule"; delay_ms?: number; due_at?: string } & Staged)
  | { do: "cancel"; event: string; key: string };

/** A part of a service that can publish. */
export interface Emitter {
  readonly service: string;
  readonly name: string;
  readonly publishes: readonly AnyEvent[];
  readonly joinPool?: boolean;
  /** The tables that its service captures. */
  readonly tables?: readonly CapturedTable[];
}

/** A table as the sidecar and `mesh.find_rows` take it. */
export interface CapturedTable {
  readonly name: string;
  readonly keys?: Readonly<Record<string, string>>;
  readonly personal?: readonly string[];
  readonly as_found?: boolean;
}

export function contextOf(envelope: Envelope): Context {
  const names = Object.keys(envelope).filter((name) => name.startsWith("ctx"));
  return Object.fromEntries(names.map((name) => [name.slice(3), String(envelope[name])]));
}

/** Version 5 of RFC 9562. */
export function uuidV5(namespace: string, name: string): string {
  const bytes = createHash("sha1").update(namespace.replaceAll("-", ""), "hex").update(name).digest();
  bytes.writeUInt8((bytes.readUInt8(6) & 0x0f) | 0x50, 6);
  bytes.writeUInt8((bytes.readUInt8(8) & 0x3f) | 0x80, 8);
  return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

interface Recorder {
  effects: Effects<AnyEvent>;
  list: Effect[];
  checkRunning: () => void;
  finish: () => Effect[];
}

/** Collects the effects of one run of a handler. The methods use no `this`, so a handler may destructure them. */
export function recorder(
  emitter: Emitter,
  seed: string,
  inherited: Context = {},
  causeKey?: string,
  inTurn: (add: () => void) => unknown = (add) => add(),
): Recorder {
  const { service, name, publishes } = emitter;
  const list: Effect[] = [];
  const context = { ...inherited };
  let added: Context | undefined;
  let isFinished = false;

  const checkRunning = () => {
    if (isFinished) throw new Error(`${name} has ended already, so this would be lost: an \`await\` is missing`);
  };
  const add = (effect: Effect) => {
    checkRunning();
    inTurn(() => void list.push(effect));
  };
  const stage = (event: AnyEvent, data: unknown): Staged => {
    const type = typeOf(event, service);
    // The declared one has the downcasts.
    const declared = publishes.find((other) => typeOf(other, service) === type);
    if (!declared) throw new Reject(`${name} published ${type}: add it to its \`publishes\``);
    const role = { key_field: declared.options.key, ...(declared.options.entry && { is_entry: true as const }) };
    return { ...encode(declared, data, service, causeKey), ...role, ...(added && { context: added }) };
  };

  const effects: Effects<AnyEvent> = {
    context,
    publish: (event, data) => add({ do: "publish", ...stage(event as AnyEvent, data) }),
    startFlow: (event, data) => add({ do: "publish", ...stage(event as AnyEvent, data), starts_flow: true }),
    schedule(event, data, when) {
      const due = when instanceof Date ? { due_at: when.toISOString() } : { delay_ms: milliseconds(when) };
      add({ do: "schedule", ...stage(event as AnyEvent, data), ...due });
    },
    cancelScheduled(event, key) {
      add({ do: "cancel", event: qualifiedName(event, service), key: String(key) });
    },
    setContext(name, value) {
      checkRunning();
      context[name] = value;
      added = { ...added, [name]: value };
    },
    deriveId: (label) => uuidV5(seed, label),
  };
  const finish = () => {
    isFinished = true;
    return list;
  };
  return { effects, list, checkRunning, finish };
}

/** Refuses the promise of a handler that has to be synchronous. */
export function checkSynchronous(result: unknown, name: string): void {
  if (!(result instanceof Promise)) return;
  // The error below reports the mistake. A second one from the promise would end the process.
  result.catch(() => undefined);
  throw new TypeError(`${name} must be pure, not async: publish an event, and do the I/O in a subscriber or a call`);
}
