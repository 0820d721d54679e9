// The half of an adapter that is the same for everything on a pool of node-postgres.

import type { Pool } from "../connection/driver.ts";
import { findCheckoutHook, hookFinders } from "../connection/hooks.ts";
import { Session, type Wrap } from "../connection/session.ts";
import { Watch } from "../connection/watch.ts";
import { TIMEOUT_MS, type Database } from "../database.ts";

export type Pooled<Db> = Required<Pick<Database<Db>, "transaction" | "inspect" | "poolUse">>;

/** `hasOrmHooks` says whether the application has wrapped the transaction that `wrap` opens. */
export function onPool<Db>(pool: Pool, wrap: Wrap<Db>, hasOrmHooks = () => false): Pooled<Db> {
  const watch = Watch.of(pool);
  const pooled: Pooled<Db> = {
    transaction: (work, timeoutMs = TIMEOUT_MS) => Session.run(watch, wrap, work, timeoutMs),
    inspect: (check) => watch.inspect((client) => check(async (text) => (await client.query(text)).rows)),
    poolUse: () => ({ used: pool.totalCount - pool.idleCount, most: pool.options.max }),
  };
  const findHook = () => (hasOrmHooks() ? "the ORM's method for transactions is replaced" : findCheckoutHook(pool));
  hookFinders.set(pooled.transaction, findHook);
  return pooled;
}
