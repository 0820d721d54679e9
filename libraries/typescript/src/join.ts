// The value in a saga's state that counts the answers of its parts. Its rules and stored form are those of Rust's `Join`.

import { z } from "zod";

import { Reject } from "./errors.ts";
import { isObject, lowerUuid } from "./json.ts";

const PARTS_MAX = 1000;

/** The consequences of one call of a `Join`. No later call repeats them. */
export interface Decision<Part = string> {
  /** The parts to ask for an answer. Only `start` has any, and none if the join has failed. */
  ask: Part[];
  /** All parts are done as of this call. */
  completed: boolean;
  /** The join has failed with this call. */
  failed: boolean;
  /** The parts to undo. */
  undo: Part[];
  /** The parts that answered, and that the join was not given. */
  unknown: Part[];
}

interface Stored<Part> {
  status: "open" | "completed" | "failed";
  /** Null until the parts are given. */
  waiting: Part[] | null;
  done: Part[];
  refused: Part[];
}

/** The value by which a part is compared: a `Date` or the like counts by its JSON, and a UUID in either case. */
function comparable(part: unknown): unknown {
  const value: unknown = isObject(part) && typeof part.toJSON === "function" ? part.toJSON() : part;
  return typeof value === "string" ? lowerUuid(value) : value;
}

/** Orders texts by code point, numbers by size, and objects by their values in the order of their names. */
function compare(one: unknown, other: unknown): number {
  if (one === other) return 0;
  const [a, b] = [comparable(one), comparable(other)];
  if (typeof a === "number" && typeof b === "number") return a - b;
  if (!isObject(a) || !isObject(b)) return Buffer.compare(Buffer.from(String(a)), Buffer.from(String(b)));
  const names = Object.keys({ ...a, ...b }).sort();
  return names.reduce((order, name) => order || compare(a[name], b[name]), 0);
}

/** Sets are sorted, so that no decision depends on the order of earlier answers, which recovery may change. */
function setOf<Part>(parts: Iterable<Part>): Part[] {
  return [...parts].sort(compare).filter((part, index, all) => index === 0 || compare(all[index - 1], part) !== 0);
}

function has<Part>(set: readonly Part[], part: Part): boolean {
  return set.some((other) => compare(other, part) === 0);
}

function decision<Part>(fields: Partial<Decision<Part>> = {}): Decision<Part> {
  return { ask: [], completed: false, failed: false, undo: [], unknown: [], ...fields };
}

/**
 * Waits for several parts. It completes when every part is done, and fails at a refusal or a cancellation. A failed join has each
 * part that is done undone once, also one that answers afterwards. `join()` declares one in a saga's state.
 */
export class Join<Part = string> {
  #status: Stored<Part>["status"];
  #waiting: Part[] | null;
  #done: Part[];
  #refused: Part[];

  constructor({ status, waiting, done, refused }: Stored<Part>) {
    this.#status = status;
    this.#waiting = waiting && setOf(waiting);
    this.#done = setOf(done);
    this.#refused = setOf(refused);
  }

  /** Gives the join its parts, at most 1,000. Giving the same ones again does nothing. */
  start(given: Iterable<Part>): Decision<Part> {
    const parts = setOf(given);
    if (parts.length > PARTS_MAX) {
      const remedy = "split them into groups, with a saga key for each";
      throw new Reject(`the join has ${parts.length} parts, and the limit is ${PARTS_MAX}: ${remedy}`);
    }
    if (this.#waiting) {
      if (compare(parts, this.parts) === 0) return decision();
      throw new Reject("the join has other parts already: use a second join for these");
    }
    const answered = setOf([...this.#done, ...this.#refused]);
    const unknown = answered.filter((part) => !has(parts, part));
    this.#waiting = parts.filter((part) => !has(answered, part));
    this.#done = parts.filter((part) => has(this.#done, part));
    this.#refused = parts.filter((part) => has(this.#refused, part));
    if (this.hasFailed) return decision({ undo: [...this.#done], unknown });
    if (this.#refused.length > 0) return { ...this.cancel(), unknown };
    return { ...this.#complete(), ask: this.waiting, unknown };
  }

  /** Notes that a part has succeeded. */
  done(answered: Part): Decision<Part> {
    const part = this.#asGiven(answered);
    if (!this.#accept(part)) return decision({ unknown: [part] });
    if (has(this.#done, part)) return decision();
    this.#done = setOf([...this.#done, part]);
    if (!this.#waiting) return decision();
    return this.hasFailed ? decision({ undo: [part] }) : this.#complete();
  }

  /** Notes that a part has refused, which fails the join unless it has ended. */
  refused(answered: Part): Decision<Part> {
    const part = this.#asGiven(answered);
    if (!this.#accept(part)) return decision({ unknown: [part] });
    this.#refused = setOf([...this.#refused, part]);
    return this.#waiting ? this.cancel() : decision();
  }

  /** Fails the join unless it has ended, as for a deadline or a cancellation that may come too late. */
  cancel(): Decision<Part> {
    return this.hasCompleted ? decision() : this.compensate();
  }

  /** Fails the join even if it has completed, as when a later stage of the saga has failed. */
  compensate(): Decision<Part> {
    if (this.hasFailed) return decision();
    this.#status = "failed";
    // Before the parts are given, an answer may be that of an unknown part.
    return decision({ failed: true, undo: this.#waiting ? [...this.#done] : [] });
  }

  /** All parts are done, and the join was not compensated. */
  get hasCompleted(): boolean {
    return this.#status === "completed";
  }

  /** It was refused, cancelled or compensated. */
  get hasFailed(): boolean {
    return this.#status === "failed";
  }

  /** It has completed or failed. Parts of a failed join may still answer. */
  get hasEnded(): boolean {
    return this.#status !== "open";
  }

  /** The parts that it was given; none before that. */
  get parts(): Part[] {
    return this.#waiting ? setOf([...this.#waiting, ...this.#done, ...this.#refused]) : [];
  }

  /** The parts that have not answered. */
  get waiting(): Part[] {
    return [...(this.#waiting ?? [])];
  }

  /** The stored form. */
  toJSON(): Stored<Part> {
    return { status: this.#status, waiting: this.#waiting, done: this.#done, refused: this.#refused };
  }

  /** A part as `start` has spelled it, so that no decision depends on the case of an answer's UUID. */
  #asGiven(part: Part): Part {
    return [...this.waiting, ...this.#done, ...this.#refused].find((given) => compare(given, part) === 0) ?? part;
  }

  /** Stops waiting for a part. Returns false if it is known not to be one. */
  #accept(part: Part): boolean {
    if (!this.#waiting) return true;
    if (!has(this.#waiting, part)) return has(this.#done, part) || has(this.#refused, part);
    this.#waiting = this.#waiting.filter((other) => compare(other, part) !== 0);
    return true;
  }

  #complete(): Decision<Part> {
    const completed = this.waiting.length === 0;
    if (completed) this.#status = "completed";
    return decision({ completed });
  }
}

/** The type of a join whose parts are always the same: `join(["flight", "hotel"])`. */
export function join<const Part extends string>(parts: readonly [Part, ...Part[]]): z.ZodType<Join<Part>>;
/**
 * The type of a join that gets its parts from `start`. The parts are strings, or of the given type. A UUID is the same
 * part in upper and in lower case.
 */
export function join<Part = string>(part?: z.ZodType<Part>): z.ZodType<Join<Part>>;
export function join(given: readonly string[] | z.ZodType = z.string()): z.ZodType<Join<unknown>> {
  const [part, waiting] = "parse" in given ? [given, null] : [z.string(), [...given]];
  if (waiting && (waiting.length === 0 || waiting.length > PARTS_MAX)) {
    throw new RangeError(`join() takes 1 to ${PARTS_MAX} fixed parts`);
  }
  const parts = z.array(part);
  const status = z.enum(["open", "completed", "failed"]);
  const stored = z.object({ status, waiting: parts.nullable(), done: parts, refused: parts });
  return z
    .codec(stored, z.custom<Join<unknown>>(), { decode: (json) => new Join(json), encode: (value) => value.toJSON() })
    .prefault({ status: "open", waiting, done: [], refused: [] });
}
