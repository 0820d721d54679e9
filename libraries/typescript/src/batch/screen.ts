// Lets only plain statements into a shared transaction.
//
// An ORM makes a savepoint for each nested transaction. One that is never rolled back changes nothing, so none is sent.
// After a rollback to one, the batch cannot commit.

import { onlySavepointStatement } from "../connection/savepoints.ts";
import type { Screening } from "../connection/session.ts";
import { Unshareable } from "./alone.ts";
import { whyNotPlain } from "./plain.ts";

/** The library sends this read for a handler, and it leaves nothing to roll back. */
const FIND_ROWS = "select mesh.find_rows($1::text, $2::text) as result";

/** Judges what the handlers of one batch are about to send. */
export class Screen implements Screening {
  /** It is kept, because the handler may catch it. */
  refusal: Unshareable | undefined;
  /** Whether the running handler has sent a statement. */
  hasSent = false;
  /** The handlers of a batch mostly send the same texts. */
  readonly #plain = new Set<string>();
  #savepoints: string[] = [];
  #hasRolledBack = false;

  beginHandler(): void {
    this.hasSent = this.#hasRolledBack = false;
    this.#savepoints = [];
  }

  admits(text: string): boolean {
    const why = this.#plain.has(text) ? undefined : whyNotPlain(text);
    if (why === undefined) {
      this.#plain.add(text);
      this.#check();
      this.hasSent ||= text !== FIND_ROWS;
      return true;
    }
    const { command, name } = onlySavepointStatement(text) ?? this.refuse(`it has a statement that ${why}`);
    if (command === "SAVEPOINT") this.#savepoints.push(name);
    else if (!this.#savepoints.includes(name)) this.refuse("it names a savepoint that it has not made");
    else if (command === "ROLLBACK") this.#hasRolledBack = true;
    // As in PostgreSQL, a release also ends the later savepoints.
    else this.#savepoints.length = this.#savepoints.lastIndexOf(name);
    return false;
  }

  /** Call it after a handler has returned. */
  endHandler(): void {
    this.#check();
  }

  refuse(why: string): never {
    throw (this.refusal ??= new Unshareable(why));
  }

  #check(): void {
    if (this.refusal) throw this.refusal;
    // A handler whose error merely passes through a savepoint does not get here, and keeps its later batches.
    if (this.#hasRolledBack) this.refuse("it goes on after a rollback to a savepoint");
  }
}
