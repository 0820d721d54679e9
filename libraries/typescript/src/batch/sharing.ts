// Decides how many requests share one transaction, and when it starts. The rules are those of the Rust runtime.
//
// Sharing saves a commit and round trips, which dominate the cost of quick handlers. So requests wait for the
// transaction in progress and share the next one. But a batch runs its handlers in turn, which hurts handlers that wait
// for I/O. The size therefore follows from the ratio of a handler's time to that of the rest of its transaction, the
// overhead. That ratio stays the same when the whole machine slows down.

/** The handlers of a batch may take this many times as long as its overhead. */
const OVERHEADS = 10;
/** The limits of that budget. A batch holds its locks that long. */
const BUDGET_MIN_MS = 50;
const BUDGET_MAX_MS = 500;
/** Handlers of which fewer fit in the budget run alone. A smaller batch is not worth the loss of concurrency. */
const SHARED_MIN = 4;
/** Up to this many run alone while the handlers are not measured yet, or while a transaction is overdue. */
const SINGLES = 8;
/** So many batches run one at a time after one has failed beside another, as happens when they lock the same rows. */
const AFTER_CONTENTION = 128;
/** A batch of this size shows a surge. */
const SURGE_SIZE = 24;
/** A smaller batch shows one too if a transaction's overhead is above this, as it is on cores that are full. */
const COSTLY_OVERHEAD_MS = 15;
const COSTLY_SURGE_SIZE = 4;
const SURGE_MS = 1000;
/** The limits of the wait for the rest of a burst. */
const LINGER_MIN_MS = 3;
const LINGER_MAX_MS = 50;
/** A larger batch would save little, and would leave the services after this one idle meanwhile. */
const BATCH_ENOUGH = 64;

/** A running transaction. */
export interface Run {
  readonly begunAt: number;
  /** From then on, other requests no longer wait for it. */
  readonly overdueAt: number;
  isConcurrent: boolean;
}

/** The times of a committed transaction's handlers. It is undefined if a transaction says nothing about batches. */
export type Sample = readonly number[] | "failed" | undefined;

export class Sharing {
  readonly #most: number;
  readonly #running = new Set<Run>();
  /** The size that recent failures allow. */
  #allowed: number;
  #handlerMs: number | undefined;
  #overheadMs = 0;
  /** The number of batches that must still run one at a time. */
  #contended = 0;
  #surgeEndsAt = -Infinity;

  constructor(most: number) {
    this.#most = most;
    this.#allowed = most;
  }

  /** How many of the `ready` requests start now, in one transaction. */
  start(ready: number, now: number): number {
    const size = this.#size();
    if (size === 1 || ready === 0) return Math.min(ready, 1);
    const timely = this.#timely(now).length;
    const isMeasured = this.#handlerMs !== undefined;
    const isInDoubt = !isMeasured || timely < this.#running.size;
    if (isInDoubt && ready + this.#running.size <= SINGLES) return 1;
    const mayAdd = this.#contended === 0 && (isMeasured || timely < SINGLES);
    return timely === 0 || (ready >= size && mayAdd) ? Math.min(ready, size) : 0;
  }

  /**
   * How long the first waiting request waits for others. In a surge they arrive in bursts, whose first would otherwise
   * pay for a transaction of its own while the rest wait behind it.
   */
  lingerMs(now: number): number {
    if (now >= this.#surgeEndsAt || this.#size() === 1) return 0;
    return Math.min(Math.max(this.#overheadMs, LINGER_MIN_MS), LINGER_MAX_MS);
  }

  /** That wait ends early once this many are ready. */
  enough(): number {
    return Math.min(this.#size(), BATCH_ENOUGH);
  }

  /** When the next running transaction becomes overdue. */
  overdueAt(now: number): number {
    return Math.min(...this.#timely(now).map((run) => run.overdueAt));
  }

  began(size: number, now: number): Run {
    const usual = Math.min(this.#overheadMs, BUDGET_MAX_MS) + Math.min(this.#eachMs(), BUDGET_MAX_MS) * size;
    const run = { begunAt: now, overdueAt: now + BUDGET_MIN_MS + usual * 3, isConcurrent: this.#running.size > 0 };
    // If several are running, they are marked already.
    if (this.#running.size === 1) for (const other of this.#running) other.isConcurrent = true;
    this.#running.add(run);
    const isCostly = size >= COSTLY_SURGE_SIZE && this.#overheadMs > COSTLY_OVERHEAD_MS;
    if (size >= SURGE_SIZE || isCostly) this.#surgeEndsAt = now + SURGE_MS;
    // No burst has come, so the next lone request should not wait for one.
    if (size === 1) this.#surgeEndsAt = -Infinity;
    return run;
  }

  ended(run: Run, sample: Sample, now: number): void {
    this.#running.delete(run);
    if (sample === "failed") {
      // The batches may do well one at a time, so a first failure beside another does not count against their size.
      if (run.isConcurrent && this.#contended === 0) this.#contended = AFTER_CONTENTION;
      else this.#allowed = Math.max(this.#allowed / 2, 1);
    } else if (sample?.length) {
      if (sample.length > 1 && this.#contended > 0) this.#contended--;
      this.#allowed = Math.min(this.#allowed + sample.length / 16, this.#most);
      this.#measure(run, sample, now);
    }
  }

  /** Leaves out the wait for a row that all transactions need. A batch would end that wait, so it must not count. */
  #measure({ begunAt, isConcurrent }: Run, handlers: readonly number[], now: number): void {
    const all = handlers.reduce((sum, ms) => sum + ms);
    const before = this.#handlerMs;
    const overhead = Math.max(now - begunAt - all, 0);
    // In a batch, only the first handler waits.
    let each = handlers.length > 1 ? (all - (handlers[0] ?? 0)) / (handlers.length - 1) : all;
    if (before === undefined) {
      this.#handlerMs = each;
      this.#overheadMs = overhead;
      return;
    }
    // A lone handler may have waited, so it only lowers the estimate, until a batch is tried again.
    if (handlers.length === 1 && isConcurrent && all < BUDGET_MAX_MS) each = Math.min(all, (before * 63) / 64);
    this.#handlerMs = smoothed(before, each);
    this.#overheadMs = smoothed(this.#overheadMs, overhead);
  }

  #size(): number {
    const budget = Math.min(Math.max(this.#overheadMs * OVERHEADS, BUDGET_MIN_MS), BUDGET_MAX_MS);
    const size = Math.floor(Math.min(budget / this.#eachMs(), this.#allowed));
    return size < Math.min(SHARED_MIN, this.#most) ? 1 : size;
  }

  /** The first batches are small, since their handlers may be slow. */
  #eachMs(): number {
    return this.#handlerMs ?? BUDGET_MIN_MS / SINGLES;
  }

  #timely(now: number): Run[] {
    return [...this.#running].filter((run) => now < run.overdueAt);
  }
}

function smoothed(before: number, now: number): number {
  return (before * 3 + now) / 4;
}
