// Collects the requests that arrive during a transaction, so that they can share the next one.

import { AsyncResource } from "node:async_hooks";

import { Sharing, type Sample } from "./sharing.ts";

/** Runs a group in one transaction. It never rejects. */
type RunGroup<Member> = (members: [Member, ...Member[]]) => Promise<Sample>;

export class Batcher<Member> {
  readonly #sharing: Sharing;
  readonly #run: RunGroup<Member>;
  readonly #waiting: Member[] = [];
  /** Groups run in the context of the declaration, so that they see nothing of the request that starts them. */
  readonly #scope = new AsyncResource("sagamesh.batch");
  #timer: NodeJS.Timeout | undefined;
  /** It is set while the first requests of a burst wait for the rest. */
  #lingering: NodeJS.Timeout | undefined;

  constructor(most: number, run: RunGroup<Member>) {
    this.#sharing = new Sharing(most);
    this.#run = run;
  }

  /** A member that has nothing to wait for starts before this returns. */
  add(member: Member): void {
    this.#waiting.push(member);
    const lingerMs = this.#waiting.length === 1 ? this.#sharing.lingerMs(performance.now()) : 0;
    this.#scope.runInAsyncScope(() => (lingerMs > 0 ? this.#linger(lingerMs) : this.#start()));
  }

  #linger(ms: number): void {
    this.#lingering = setTimeout(() => {
      this.#lingering = undefined;
      this.#resume();
    }, ms);
  }

  #start(): void {
    if (this.#lingering && this.#waiting.length < this.#sharing.enough()) return;
    clearTimeout(this.#lingering);
    this.#lingering = undefined;
    const sharing = this.#sharing;
    const waiting = this.#waiting;
    const now = performance.now();
    for (let size; (size = sharing.start(waiting.length, now)) > 0;) {
      const run = sharing.began(size, now);
      this.#stopTimer();
      void this.#run(waiting.splice(0, size) as [Member]).then((sample) => {
        sharing.ended(run, sample, performance.now());
        this.#resume();
      });
    }
    if (waiting.length > 0) this.#timer ??= setTimeout(() => this.#resume(), Math.ceil(sharing.overdueAt(now) - now));
  }

  #resume(): void {
    this.#stopTimer();
    this.#start();
  }

  #stopTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}
