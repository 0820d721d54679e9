// Knows which handler the current code belongs to.

import { AsyncLocalStorage } from "node:async_hooks";

import type { Client, Pool } from "./connection/driver.ts";
import { processWide } from "./copies.ts";

/** A handler's transaction, as the application's pool sees it. */
export interface Hosting {
  readonly session: { readonly pool: Pool; readonly ended: Promise<void> };
  /** Gives the handler's connection, unless the handler has ended. */
  admit(): Client | undefined;
}

/** A handler, or the block of a publisher. Whatever it has started sees this also after its end. */
export interface Running {
  readonly service: string;
  /** Its transaction, which is removed at the end. */
  open: { readonly db: unknown } | undefined;
  /** There are none in the application's own transactions and adapters. */
  readonly guests: Hosting | undefined;
}

export const running: AsyncLocalStorage<Running | undefined> = processWide("running", new AsyncLocalStorage());

/**
 * Runs `work` apart from the handler's transaction. In it, your pool or client takes a second connection, whose commits
 * are its own.
 *
 * Such a write stays when the handler fails, and is repeated when the handler runs again. It cannot see the handler's
 * rows, and waits for its locks. `tx.db` and a connection that you have taken before stay in the handler's transaction.
 */
export function outsideTransaction<Result>(work: () => Result | PromiseLike<Result>): Promise<Result> {
  // An ORM sends its statement only when it is awaited.
  return running.run(undefined, async () => await work());
}
