// The queue in which requests wait for a connection. `libraries/queue-cases.json` tests every copy of its rules.
//
// The oldest request goes first, so a burst is served in order. Once the oldest drops out of a queue that has persisted,
// that order would serve only clients who are about to leave. The newest then goes first, and the others are refused
// early, until the queue is empty. This is CoDel with adaptive LIFO, from "Fail at Scale" (ACM Queue, 2015).

import { limit } from "./deadline.ts";

const WAIT_MS = 2000;
const OVERLOADED_WAIT_MS = 250;
const WARN_EVERY_MS = 60_000;
/** Stands in for the size of a pool that the adapter does not report. */
const USUAL_POOL = 16;

/** The error of a request that has not begun. It is one object, so that a refusal costs no stack trace. */
export const REFUSED: Error = new Error("the service has more work than it can do");

export interface Waiter {
  /** Aborts when the request's client leaves. */
  readonly signal: AbortSignal;
  refuse(): void;
}

/** Requests that begin in the same way: each alone, or in the batches of one operation. */
export interface Group<Member extends Waiter> {
  /** How many of those that wait would begin now, on one connection. After 0, call `advance` when that may change. */
  ready(waiting: number): number;
  /** Runs them, and calls `release` once at the end. */
  begin(members: [Member, ...Member[]], release: () => void): void;
}

interface Entry {
  readonly group: Group<Waiter>;
  readonly waiter: Waiter;
  readonly arrival: number;
  readonly since: number;
  readonly leave: () => void;
}

const SINGLES: Group<Waiter & { begin(release: () => void): void }> = {
  ready: () => 1,
  begin: ([waiter], release) => waiter.begin(release),
};

export class RequestQueue {
  readonly #poolSize: () => number | undefined;
  readonly #warn: () => void;
  /** The entries of each group that has any, in the order of their arrival. */
  readonly #groups = new Map<Group<Waiter>, Entry[]>();
  #arrivals = 0;
  #connections = 0;
  #lastEmptyAt = 0;
  #isOverloaded = false;
  #warnedAt = -Infinity;
  #timer: NodeJS.Timeout | undefined;

  /** `warn` is called when an overload begins, at most once a minute. */
  constructor(poolSize: () => number | undefined, warn: () => void) {
    this.#poolSize = poolSize;
    this.#warn = warn;
  }

  /** Runs `work`, which may hold one connection, in its turn. It throws `REFUSED` if that turn does not come. */
  async run<Result>(signal: AbortSignal, work: () => Promise<Result>): Promise<Result> {
    const release = await new Promise<() => void>((begin, reject) => {
      this.add(SINGLES, { signal, begin, refuse: () => reject(REFUSED) });
    });
    try {
      return await work();
    } finally {
      release();
    }
  }

  add<Member extends Waiter>(group: Group<Member>, waiter: Member): void {
    if (waiter.signal.aborted) return waiter.refuse();
    const since = performance.now();
    if (this.#groups.size === 0) {
      this.#lastEmptyAt = since;
      this.#isOverloaded = false;
    }
    const leave = () => {
      this.#drop(entry, performance.now());
      this.advance();
    };
    const entry: Entry = { group, waiter, arrival: this.#arrivals++, since, leave };
    waiter.signal.addEventListener("abort", leave);
    const entries = this.#groups.get(group) ?? [];
    entries.push(entry);
    this.#groups.set(group, entries);
    this.advance();
  }

  /** Whether a request of the group is waiting. */
  has(group: Group<Waiter>): boolean {
    return this.#groups.has(group);
  }

  /** Refuses the requests that have waited too long, and begins those that can. */
  advance(): void {
    const now = performance.now();
    for (let oldest; (oldest = this.#oldest()) && now >= this.#deadline(oldest);) this.#drop(oldest, now);
    // The rest of the pool is left to deliveries.
    const share = Math.max(Math.floor(((this.#poolSize() ?? USUAL_POOL) * 7) / 8), 1);
    while (this.#connections < share && this.#beginNext());
    const oldest = this.#oldest();
    if (!oldest) return this.#stopTimer();
    const expire = () => {
      this.#stopTimer();
      this.advance();
    };
    this.#timer ??= setTimeout(expire, Math.ceil(this.#deadline(oldest) - now));
  }

  #beginNext(): boolean {
    const rank = (entries: Entry[]) =>
      this.#isOverloaded ? -(entries.at(-1) as Entry).arrival : (entries[0] as Entry).arrival;
    for (const [group, entries] of [...this.#groups].sort(([, one], [, other]) => rank(one) - rank(other))) {
      const count = group.ready(entries.length);
      if (count === 0) continue;
      const members = this.#take(group, entries, this.#isOverloaded ? -count : 0, count);
      this.#connections++;
      group.begin(members as [Waiter], () => {
        this.#connections--;
        this.advance();
      });
      return true;
    }
    return false;
  }

  #drop(entry: Entry, now: number): void {
    const beginsOverload = !this.#isOverloaded && entry === this.#oldest() && now >= this.#lastEmptyAt + limit(WAIT_MS);
    const entries = this.#groups.get(entry.group) as Entry[];
    this.#take(entry.group, entries, entries.indexOf(entry), 1);
    entry.waiter.refuse();
    if (!beginsOverload) return;
    this.#isOverloaded = true;
    // It was set for the longer wait.
    this.#stopTimer();
    if (now < this.#warnedAt + WARN_EVERY_MS) return;
    this.#warnedAt = now;
    this.#warn();
  }

  #take(group: Group<Waiter>, entries: Entry[], start: number, count: number): Waiter[] {
    const taken = entries.splice(start, count);
    if (entries.length === 0) this.#groups.delete(group);
    for (const { waiter, leave } of taken) waiter.signal.removeEventListener("abort", leave);
    return taken.map(({ waiter }) => waiter);
  }

  #oldest(): Entry | undefined {
    let oldest: Entry | undefined;
    for (const [first] of this.#groups.values()) {
      if (first && first.arrival < (oldest?.arrival ?? Infinity)) oldest = first;
    }
    return oldest;
  }

  #deadline({ since }: Entry): number {
    return since + (this.#isOverloaded ? OVERLOADED_WAIT_MS : limit(WAIT_MS));
  }

  #stopTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}
