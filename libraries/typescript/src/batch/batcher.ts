// Keeps the requests that arrive during a transaction in the queue, so that they can share the next one.

import { AsyncResource } from "node:async_hooks";

import type { Group, RequestQueue, Waiter } from "../queue.ts";
import { Sharing, type Sample } from "./sharing.ts";

/** Runs the members in one transaction. It never rejects. */
type RunBatch<Member> = (members: [Member, ...Member[]]) => Promise<Sample>;

export class Batcher<Member extends Waiter> implements Group<Member> {
  readonly #queue: RequestQueue;
  readonly #sharing: Sharing;
  readonly #run: RunBatch<Member>;
  /** Batches run in the context of the declaration, so that they see nothing of the request that starts them. */
  readonly #scope = new AsyncResource("sagamesh.batch");
  /** It is set while requests wait for a running transaction, and fires when that is overdue. */
  #timer: NodeJS.Timeout | undefined;
  /** It is set while the first requests of a burst wait for the rest. */
  #lingering: NodeJS.Timeout | undefined;

  constructor(queue: RequestQueue, most: number, run: RunBatch<Member>) {
    this.#queue = queue;
    this.#sharing = new Sharing(most);
    this.#run = run;
  }

  /** A member that has nothing to wait for starts before this returns. */
  add(member: Member): void {
    const lingerMs = this.#queue.has(this) ? 0 : this.#sharing.lingerMs(performance.now());
    if (lingerMs > 0) this.#lingering ??= setTimeout(() => this.#resume(), lingerMs);
    this.#queue.add(this, member);
  }

  ready(waiting: number): number {
    if (this.#lingering && waiting < this.#sharing.enough()) return 0;
    const now = performance.now();
    const size = this.#sharing.start(waiting, now);
    if (size === 0) this.#timer ??= setTimeout(() => this.#resume(), Math.ceil(this.#sharing.overdueAt(now) - now));
    return size;
  }

  begin(members: [Member, ...Member[]], release: () => void): void {
    this.#stopTimers();
    const run = this.#sharing.began(members.length, performance.now());
    void this.#scope.runInAsyncScope(this.#run, undefined, members).then((sample) => {
      this.#sharing.ended(run, sample, performance.now());
      clearTimeout(this.#timer);
      this.#timer = undefined;
      release();
    });
  }

  #resume(): void {
    this.#stopTimers();
    this.#queue.advance();
  }

  #stopTimers(): void {
    clearTimeout(this.#lingering);
    clearTimeout(this.#timer);
    this.#lingering = this.#timer = undefined;
  }
}
