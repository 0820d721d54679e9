// Lets the application's own pool join the transaction of the handler that uses it.
//
// While a handler runs, the pool hands out the handler's own connection, as a *guest*. A guest's begin and commit are
// not sent. Its rollback cannot take back only its own writes, so after a write it fails the handler. A savepoint for
// each guest would not help, because guests overlap.

import { within } from "../deadline.ts";
import type { Hosting } from "../running.ts";
import { mayWrite, statements } from "../sql.ts";
import { overlay, type Client } from "./driver.ts";
import { endsTransaction } from "./endings.ts";
import { readQuery, refuse, skip } from "./queries.ts";
import { savepointStatements } from "./savepoints.ts";
import type { Session } from "./session.ts";

const RETURNED_WITHIN_MS = 5000;
/**
 * For so long after a failure, the handler's other branches still get its connection, which refuses them. A timer or a
 * socket that the handler has made keeps its context for ever, so that has to end.
 */
const REFUSED_FOR_MS = 30_000;

const BEGIN = /^(?:begin|start transaction)(?: |$)/;
const MODES = /^set transaction (?!snapshot )/;
const END = /^(commit|end|rollback|abort)(?: work| transaction)?$/;
const LEVELS = ["read committed", "repeatable read", "serializable"];

export const REMEDY = "use `tx.db`, or take a second connection in `outsideTransaction`";

const hosts = new WeakMap<Client, Session<unknown>>();

/** The session behind a connection that a pool has handed out, if that is a guest. */
export function hostOf(client: Client): Session<unknown> | undefined {
  return hosts.get(client);
}

/** The guests of one handler. */
export class Guests implements Hosting {
  readonly session: Session<unknown>;
  readonly #lent: Client;
  #present = 0;
  #onEmpty: (() => void) | undefined;
  #joinsUntil = Infinity;
  /** It is kept until the handler's end, because a rollback must not throw, and the handler may catch a refusal. */
  #failure: Error | undefined;

  /** `lent` is the connection behind the handler's `tx.db`. */
  constructor(session: Session<unknown>, lent: Client) {
    this.session = session;
    this.#lent = lent;
  }

  /** Work that has begun in the handler's transaction must end in it, or only a part of it would commit. */
  get isAwaited(): boolean {
    return this.#present > 0 && !this.#failure;
  }

  /** Waits until no guest is present. */
  async returned(): Promise<void> {
    const empty = new Promise<true>((resolve) => (this.#onEmpty = () => resolve(true)));
    if (!(await within(RETURNED_WITHIN_MS, empty))) this.fail("a connection of it was not released");
  }

  /** Throws if a guest has failed the handler. */
  endWithSuccess(): void {
    if (this.#failure) throw this.#failure;
    this.#joinsUntil = -Infinity;
  }

  endWithFailure(): void {
    this.#joinsUntil = performance.now() + REFUSED_FOR_MS;
  }

  admit(): Client | undefined {
    if (performance.now() > this.#joinsUntil) return undefined;
    this.#present++;
    const { client } = new Guest(this, this.#lent);
    hosts.set(client, this.session);
    return client;
  }

  leave(): void {
    if (--this.#present === 0) this.#onEmpty?.();
  }

  fail(deed: string): Error {
    const error = new Error(`the handler's pool or client shares its transaction, and ${deed}: ${REMEDY}`);
    this.#failure ??= error;
    return error;
  }
}

/** One use of the handler's connection, from the application's checkout until its release. */
class Guest {
  readonly client: Client;
  readonly #guests: Guests;
  readonly #lent: Client;
  /** The transaction that the application believes it has. */
  #own: { hasWritten: boolean; isReadOnly: boolean } | undefined;
  #sent = 0;
  /** For each of its savepoints, how many statements the others had sent by then. */
  readonly #savepoints = new Map<string, number>();
  #hasLeft = false;

  constructor(guests: Guests, lent: Client) {
    this.#guests = guests;
    this.#lent = lent;
    // Each query of a pool listens for errors, and Node.js warns of more than ten listeners. A query fails without one.
    const listen = (method: "on" | "once") => (name: unknown, listener: unknown) => {
      if (name !== "error") lent[method](name as string, listener as () => void);
      return this.client;
    };
    this.client = overlay(lent, {
      query: (...args) => this.#query(args),
      release: () => this.#leave(),
      end: async () => this.#leave(),
      on: listen("on"),
      once: listen("once"),
    });
  }

  #query(args: unknown[]): unknown {
    const { text = "", isCustom } = readQuery(args);
    try {
      // The connection serves one at a time, so a query in the loop over a cursor would wait for ever.
      if (isCustom) throw this.#guests.fail("cannot run a cursor or a COPY there");
      const command = this.#takeFrame(text);
      if (command) return skip(args, command);
      this.#note(text);
    } catch (error) {
      return refuse(error, args);
    }
    this.#sent++;
    return this.#lent.query(...args);
  }

  /** Takes the server's place for a statement that begins, sets up or ends a transaction, and gives its command. */
  #takeFrame(text: string): string | undefined {
    const all = statements(text).flatMap((words) => (words.length > 0 ? [words.join(" ")] : []));
    const [only = ""] = all.length === 1 ? all : [];
    const end = END.exec(only)?.[1];
    if (end === "commit" || end === "end") {
      this.#own = undefined;
      return "COMMIT";
    }
    if (end) {
      this.#rollBack();
      return "ROLLBACK";
    }
    if (BEGIN.test(only)) this.#own ??= { hasWritten: false, isReadOnly: false };
    if (BEGIN.test(only) || MODES.test(only)) {
      this.#setModes(only);
      return BEGIN.test(only) ? "BEGIN" : "SET";
    }
    if (endsTransaction(text) || all.some((statement) => BEGIN.test(statement))) {
      throw this.#guests.fail("cannot begin or end one there with such a text");
    }
    return undefined;
  }

  #setModes(statement: string): void {
    const { level } = this.#guests.session;
    const stricter = LEVELS.slice(Math.max(LEVELS.indexOf(level), 0) + 1).find((name) => statement.includes(name));
    if (stricter) throw this.#guests.fail(`cannot raise it from ${level} to ${stricter}`);
    if (this.#own && statement.includes("read only")) this.#own.isReadOnly = true;
  }

  #note(text: string): void {
    if (this.#own && mayWrite(text)) {
      if (this.#own.isReadOnly) throw this.#guests.fail("has written in a block that is read-only");
      this.#own.hasWritten = true;
    }
    const ofOthers = this.#guests.session.sent - this.#sent;
    for (const { command, name } of savepointStatements(text)) {
      if (command === "SAVEPOINT") this.#savepoints.set(name, ofOthers);
      if (command === "ROLLBACK" && this.#savepoints.get(name) !== ofOthers) {
        this.#guests.fail("has rolled back to a savepoint after other code had used the transaction");
      }
    }
  }

  #rollBack(): void {
    if (this.#own?.hasWritten) this.#guests.fail("has rolled back a write, or released it without a commit");
    this.#own = undefined;
  }

  #leave(): void {
    if (this.#hasLeft) return;
    this.#hasLeft = true;
    this.#rollBack();
    this.#guests.leave();
  }
}
