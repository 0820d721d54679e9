// The half of an adapter that is the same for everything on a pool of node-postgres.

import type { Pool } from "../connection/driver.ts";
import { findCheckoutHook, hookFinders } from "../connection/hooks.ts";
import { allowLoans } from "../connection/loan.ts";
import { Session, type Wrap } from "../connection/session.ts";
import { Watch } from "../connection/watch.ts";
import { TIMEOUT_MS, type Database } from "../database.ts";

export type Pooled<Db> = Required<Pick<Database<Db>, "transaction" | "inspect" | "poolUse">>;

class OtherLevel extends Error {}

/**
 * An ORM names its isolation level only when it gets the connection, on which the transaction has begun by then. So a
 * transaction begins at the level of the one before, and starts over before its work if the ORM asks for another.
 */
function atChosenLevel<Db>(watch: Watch, wrap: Wrap<Db>): Database<Db>["transaction"] {
  let latest: string | undefined;
  return async (work, timeoutMs = TIMEOUT_MS, lockTimeoutMs) => {
    let level = latest;
    for (;;) {
      let asked: string | undefined;
      const noting: Wrap<Db> = (client, run) => wrap(client, run, (named) => (asked = named));
      const checked = (db: Db) => (asked === level ? work(db) : Promise.reject(new OtherLevel()));
      try {
        return await Session.run(watch, noting, checked, { idleMs: timeoutMs, level, lockTimeoutMs });
      } catch (error) {
        if (!(error instanceof OtherLevel)) throw error;
      }
      latest = level = asked;
    }
  };
}

/** `hasOrmHooks` says whether the application has wrapped the transaction that `wrap` opens. */
export function onPool<Db>(pool: Pool, wrap: Wrap<Db>, hasOrmHooks = () => false): Pooled<Db> {
  allowLoans(pool);
  const watch = Watch.of(pool);
  const pooled: Pooled<Db> = {
    transaction: atChosenLevel(watch, wrap),
    inspect: (check) => watch.inspect((client) => check(async (text) => (await client.query(text)).rows)),
    poolUse: () => ({ used: pool.totalCount - pool.idleCount, most: pool.options.max }),
  };
  const findHook = () => (hasOrmHooks() ? "the ORM's method for transactions is replaced" : findCheckoutHook(pool));
  hookFinders.set(pooled.transaction, findHook);
  return pooled;
}
