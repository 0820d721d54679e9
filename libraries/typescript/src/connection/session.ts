// Runs one transaction on a connection of node-postgres, and lends that connection to one handler at a time.
//
// A client sends its statements in the order in which it gets them. So whatever a handler has queued runs before the
// commit or the rollback, and it is enough to refuse what comes after the handler's end.

import { processWide } from "../copies.ts";
import { limit, within } from "../deadline.ts";
import { Interruption, isUnavailable, Outage, type ServerError } from "../failure.ts";
import { setLockTimeout } from "../lock-limit.ts";
import { transactionName } from "./backends.ts";
import { overlay, type Answer, type Client, type Pool } from "./driver.ts";
import { endsTransaction } from "./endings.ts";
import type { Send } from "./local-settings.ts";
import { defer, inCallersContext, readQuery, refuse, skip } from "./queries.ts";
import type { Watch } from "./watch.ts";

/** A rollback waits behind a statement that is still running. After this time the connection is given up instead. */
const ROLLBACK_WITHIN_MS = 2000;

const ENDED =
  "the handler has ended, so `tx.db` cannot be used any more, nor a pool that has joined it: " +
  "an `await` is missing, or another branch has failed";
const STRAYED = "the handler has ended its transaction: leave commit and rollback to the library";

/**
 * Runs `work` with an ORM's transaction on `client`, which is in a transaction already. `onLevel` learns of the
 * isolation level that the ORM asks for, if it does.
 */
export type Wrap<Db> = <Result>(
  client: Client,
  work: (db: Db) => Promise<Result>,
  onLevel?: (level: string) => void,
) => Promise<Result>;

/** Decides what a lent `db` may send. Each method throws to refuse it. */
export interface Screening {
  /** Whether the statement is to be sent. If not, it counts as done. */
  admits(text: string): boolean;
  refuse(why: string): never;
}

const sessions = processWide("sessions", new WeakMap<object, Session<unknown>>());

/** The session that has lent `db`. There is none for the application's own transactions and adapters. */
export function sessionOf<Db>(db: Db): Session<Db> | undefined {
  return sessions.get(db as object) as Session<Db> | undefined;
}

interface BeginOptions {
  readonly idleMs: number;
  readonly level: string | undefined;
  readonly lockTimeoutMs: number | undefined;
}

/**
 * Begins at `level` or else at the connection's, and selects the transaction's name and level. A process that hangs or
 * is cut off would hold its locks for ever, so this also has the server limit the idle time.
 */
async function begin(client: Client, options: BeginOptions): Promise<{ name: string; level: string }> {
  const { idleMs, level, lockTimeoutMs } = options;
  const setting = "'idle_in_transaction_session_timeout'";
  const value = `'${Math.round(limit(idleMs))}'`;
  const text = `begin${level ? ` isolation level ${level}` : ""};
                select ${transactionName("pg_backend_pid()", "now()")} as name,
                       current_setting('transaction_isolation') as level,
                       case current_setting(${setting}) when '0' then set_config(${setting}, ${value}, true) end
                       ${lockTimeoutMs ? `, ${setLockTimeout(lockTimeoutMs)}` : ""}`;
  const [, selected] = (await client.query(text)) as unknown as Answer[];
  return { name: String(selected?.rows[0]?.name), level: String(selected?.rows[0]?.level) };
}

export class Session<Db> {
  readonly pool: Pool;
  readonly client: Client;
  /** Its isolation level. */
  level = "";
  /** The `lock_timeout` that was sent with the begin. */
  lockTimeoutMs: number | undefined;
  /** Resolves after the commit or the rollback. */
  readonly ended: Promise<void>;
  /** It is set while handlers share the transaction. */
  screen: Screening | undefined;
  /** If the handler has `joinPool`, a statement of its `db` waits with this for the end of joined transactions. */
  inTurn: ((start: () => unknown[]) => Promise<unknown[]>) | undefined;
  readonly #wrap: Wrap<Db>;
  /** The SQLSTATEs that this connection has reported. */
  readonly #reported = new Set<string>();
  readonly #aborted: Promise<never>;
  #reject: (cause: Error) => void = () => undefined;
  #end: () => void = () => undefined;
  #isOpen = true;
  #isAbandoned = false;
  /** Why it was aborted. */
  #cause: Error | undefined;
  /** The server has reported that it is unavailable. A handler may recover from that in a savepoint. */
  #outage: Outage | undefined;

  /**
   * Commits unless `work` rejects. If the connection is at fault it throws an `Outage`, whatever `work` has made of
   * that.
   */
  static async run<Db, Result>(
    watch: Watch,
    wrap: Wrap<Db>,
    work: (db: Db) => Promise<Result>,
    options: BeginOptions,
  ): Promise<Result> {
    const { client, session, unlisten } = await watch.begin(async (client) => {
      const session = new Session(watch.pool, client, wrap);
      const unlisten = session.#listen();
      const begun = await begin(client, options);
      session.level = begun.level;
      session.lockTimeoutMs = options.lockTimeoutMs;
      return { client, session, unlisten, name: begun.name };
    });
    let hasEnded = true;
    try {
      const result = await session.race(session.lend((db) => work(db)));
      await session.#commit();
      return result;
    } catch (error) {
      session.#isOpen = false;
      // A branch that saw its joined statement succeed would go on, and commit the rest of its work alone.
      session.#reject(new Error(ENDED));
      hasEnded = await session.#rollBack();
      throw session.#cause ?? session.#outage ?? error;
    } finally {
      unlisten();
      // A connection that is read-only may stay so when new ones are not.
      watch.release(client, { hasEnded, isFit: !session.#outage });
      session.#end();
      // The work is about to run again, and a request would find its own idempotency key locked.
      if (session.#isAbandoned && !hasEnded) await watch.endAbandoned();
    }
  }

  private constructor(pool: Pool, client: Client, wrap: Wrap<Db>) {
    this.pool = pool;
    this.ended = new Promise((resolve) => (this.#end = resolve));
    this.client = client;
    this.#wrap = wrap;
    this.#aborted = new Promise((_, reject) => (this.#reject = reject));
    this.#aborted.catch(() => undefined);
  }

  /**
   * Runs `work` with a `db` of its own, and a function that sends a statement without waiting for its turn. Once `work`
   * has ended, neither of them nor anything made from them reaches the connection.
   */
  lend<Result>(work: (db: Db, send: Send) => Promise<Result>): Promise<Result> {
    let isLent = true;
    const send = (...args: unknown[]) => {
      const { text, isCustom } = readQuery(args);
      if (isLent && this.#isOpen && text && endsTransaction(text)) this.abort(new Interruption(STRAYED));
      if (!isLent || !this.#isOpen) return refuse(this.#cause ?? new Error(ENDED), args);
      try {
        if (isCustom || text === undefined) this.screen?.refuse("it uses COPY, a cursor or another custom query");
        else if (this.screen?.admits(text) === false) return skip(args);
      } catch (error) {
        return refuse(error, args);
      }
      return this.client.query(...inCallersContext(args));
    };
    const query = (...args: unknown[]) => (this.inTurn ? defer(args, send, this.inTurn) : send(...args));
    const onRaw = () => isLent && this.screen?.refuse("it takes the insides of its connection");
    const lent = overlay(this.client, { query, release: () => undefined }, onRaw);
    return this.#wrap(lent, async (db) => {
      sessions.set(db as object, this as Session<unknown>);
      try {
        return await this.race(work(db, send as Send));
      } finally {
        isLent = false;
      }
    });
  }

  /** Fails the transaction without waiting for its handler. */
  abort(cause: Error): void {
    this.#isOpen = false;
    this.#reject((this.#cause ??= cause));
  }

  /** As `abort`, without waiting for a running statement either. Returns the error with which the transaction fails. */
  abandon(reason: string): Error {
    const cause = new Interruption(reason);
    this.#isAbandoned = true;
    this.abort(cause);
    return cause;
  }

  /** Gives the result of `work`, unless the transaction fails first. */
  race<Result>(work: Promise<Result>): Promise<Result> {
    return Promise.race([work, this.#aborted]);
  }

  /** Whether an error can have come from this connection, and not from another database. */
  hasReported({ code }: ServerError): boolean {
    return !this.client.connection || this.#reported.has(code);
  }

  async #commit(): Promise<void> {
    this.#isOpen = false;
    const { command } = await this.race(this.client.query("commit"));
    // PostgreSQL answers the commit of a failed transaction with a rollback, and no error.
    if (command === "COMMIT") return;
    throw Object.assign(new Error("the transaction had failed"), { severity: "ERROR", code: "25P02" });
  }

  /** Returns whether the transaction has ended. */
  async #rollBack(): Promise<boolean> {
    if (this.#isAbandoned && !this.client.readyForQuery) return false;
    return within(ROLLBACK_WITHIN_MS, this.client.query("rollback")).then(Boolean, () => false);
  }

  /** Returns the function that stops listening. */
  #listen(): () => void {
    const { client } = this;
    const onBreak = (error: Error) => this.abort(this.#outage ?? new Outage(error));
    const onError = (error: ServerError & { severity?: string }) => {
      this.#reported.add(error.code);
      // A panic takes the whole server down, whatever its code.
      if (isUnavailable(error.code) || error.severity === "PANIC") this.#outage ??= new Outage(error);
    };
    client.on("error", onBreak).connection?.on("errorMessage", onError);
    return () => client.off("error", onBreak).connection?.off("errorMessage", onError);
  }
}
