// Keeps a batch within the 64 subtransactions that PostgreSQL caches. Beyond those, the whole server slows down.

import { call } from "../database.ts";
import type { Open } from "../tx.ts";

/** Only the server sees the subtransactions of PL/pgSQL, so it says how many more handlers fit. */
export class Room<Db> {
  readonly #open: Open<Db>;
  #used = 0;
  #left = 1;

  constructor(open: Open<Db>) {
    this.#open = open;
  }

  /** Counts a handler that may have opened a subtransaction. */
  use(): void {
    this.#used++;
    this.#left--;
  }

  async isFull(): Promise<boolean> {
    const { database, db } = this.#open;
    if (this.#left === 0) this.#left = await call(database, db, "batch_room", String(this.#used));
    return this.#left === 0;
  }
}
