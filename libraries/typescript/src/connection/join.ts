// Shares the connection of a handler that has `joinPool` with the application's pool.
//
// Each transaction of the pool becomes a savepoint. A rollback to one undoes everything that was sent after it, so
// whatever does not run inside a savepoint waits for its end.

import { processWide } from "../copies.ts";
import { limit } from "../deadline.ts";
import { Interruption, serverError } from "../failure.ts";
import { SavedSettings, settingsIn, settingsInDatabase, type Send, type Settings } from "./local-settings.ts";
import { Scope } from "./nesting.ts";
import { readQuery } from "./queries.ts";
import { followSavepoints } from "./savepoints.ts";
import type { Session } from "./session.ts";

const STALLED_AFTER_MS = 5000;
const STALLED =
  "the handler waits for a connection of the joined pool that is idle: end its transaction and release it, " +
  "and inside a transaction use that transaction's own connection";

const joins = processWide("joins", new WeakMap<object, Join>());

/** There is one if the session's latest handler has `joinPool`. */
export function joinOf<Db>(session: Session<Db> | undefined): Join | undefined {
  return session?.inTurn && joins.get(session);
}

/** The connection of one handler. */
export class Join {
  readonly session: Session<unknown>;
  /** Sends a statement at once, so call it in turn. */
  readonly send: Send;
  readonly root: Scope = new Scope();
  /** For each connection that the pool has handed out, its release. */
  readonly #checkouts = new Set<Promise<void>>();
  readonly #marks: object[] = [];
  #databaseSettings: Settings | undefined;
  #savepoints = 0;

  constructor(session: Session<unknown>, db: unknown, send: Send) {
    this.session = session;
    this.send = send;
    joins.set(session, this);
    session.inTurn = (start) => this.unlessStalled(this.inTurn(start));
    void session.ended.then(followSavepoints(db, this.#marks));
  }

  /** Runs `work` when no joined transaction is open beside the current code. */
  inTurn<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    return this.root.innermost().inTurn(work);
  }

  /** Marks the current place in the transaction. The result tells later whether a rollback has gone back past it. */
  mark(): () => boolean {
    const mark = {};
    void this.inTurn(() => this.#marks.push(mark));
    return () => !this.#marks.includes(mark);
  }

  /** Counts a connection as taken, until the result is called. */
  checkOut(): () => void {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#checkouts.add(promise);
    return () => (this.#checkouts.delete(promise), resolve());
  }

  /** Waits for the work that has begun in the handler's transaction, because otherwise only a part of it would commit. */
  async drain(): Promise<void> {
    while (this.#checkouts.size > 0) await this.unlessStalled(Promise.all(this.#checkouts));
    await this.unlessStalled(this.root.inTurn(() => undefined));
  }

  /** Fails the handler if the connection stays idle during a wait, as it does if the waiter holds up its own turn. */
  unlessStalled<Result>(waiting: Promise<Result>): Promise<Result> {
    const { client } = this.session;
    let bytesRead = client.connection?.stream.bytesRead;
    const timer = setInterval(() => {
      const before = bytesRead;
      bytesRead = client.connection?.stream.bytesRead;
      if (client.readyForQuery && bytesRead === before) this.session.abort(new Interruption(STALLED));
    }, limit(STALLED_AFTER_MS));
    return this.session.race(waiting).finally(() => clearInterval(timer));
  }

  async databaseSettings(): Promise<Settings> {
    return (this.#databaseSettings ??= await settingsInDatabase(this.send));
  }

  nextSavepointName(): string {
    return `sagamesh_${++this.#savepoints}`;
  }
}

/** A transaction of the application's pool. It has the turn in its parent from its begin to its end. */
export class JoinedTransaction extends Scope {
  readonly begun: Promise<void>;
  readonly #join: Join;
  readonly #name: string;
  readonly #settings: SavedSettings;
  readonly #ended = Promise.withResolvers<void>();
  #isEnding = false;

  constructor(join: Join) {
    const parent = join.root.innermost();
    super(parent);
    this.#join = join;
    this.#name = join.nextSavepointName();
    this.#settings = new SavedSettings(join.send);
    const turn = Promise.withResolvers<void>();
    void parent.inTurn(() => (turn.resolve(), this.#ended.promise));
    this.begun = this.inTurn(async () => {
      await turn.promise;
      await join.send(`savepoint ${this.#name}`);
      await this.#settings.save(await join.databaseSettings());
      this.isOpen = !this.#isEnding;
    });
    this.begun.catch(() => this.#ended.resolve());
  }

  query(...args: unknown[]): Promise<unknown> {
    const { text = "", values } = readQuery(args);
    return this.innermost().inTurn(async () => {
      await this.begun;
      await this.#settings.save(settingsIn(text, values));
      return this.#join.send(...args);
    });
  }

  /** Gives the command that PostgreSQL would report. It answers the commit of a failed transaction with a rollback. */
  end(command: "COMMIT" | "ROLLBACK"): Promise<string> {
    [this.isOpen, this.#isEnding] = [false, true];
    const ending = this.inTurn(async () => {
      await this.begun;
      if (command === "COMMIT" && (await this.#release())) return command;
      await this.#join.send(`rollback to savepoint ${this.#name}; release savepoint ${this.#name}`);
      return "ROLLBACK";
    });
    return ending.finally(this.#ended.resolve);
  }

  /** Returns false if a statement has failed the transaction. */
  async #release(): Promise<boolean> {
    try {
      await this.#join.send(`release savepoint ${this.#name}`);
    } catch (error) {
      if (serverError(error)?.code === "25P02") return false;
      throw error;
    }
    await this.#settings.restore();
    return true;
  }
}
