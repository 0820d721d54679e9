// The ways in which a handler can stray from one straight line of queries.

import { Problem, Reject, type Tx } from "../../src/index.ts";
import { WorkDone } from "./events.ts";
import type { Rows } from "./service.ts";

let branch: (() => Promise<unknown>) | undefined;

/** Fails, and leaves a branch behind that has yet to write. */
export function abandonBranch<Db>({ db }: Tx<Db, typeof WorkDone>, { add }: Rows<Db>, id: string): never {
  branch = async () => add(db, "late", id, "");
  throw new Reject("the probe refuses");
}

export async function resumeBranch(): Promise<void> {
  await branch?.().catch(() => Promise.reject(Problem.conflict("the branch was refused")));
}

/** Writes and publishes in a savepoint that is released, in two that are rolled back, and after them. */
export async function useSavepoints<Db>(tx: Tx<Db, typeof WorkDone>, { add, savepoint }: Rows<Db>, id: string) {
  async function write(db: Db, place: string) {
    await add(db, "work", `${id}-${place}`, "");
    tx.publish(WorkDone, { id: `${id}-${place}` });
  }
  const undo = new Error("undo");
  await savepoint(tx.db, (db) => write(db, "released"));
  await savepoint(tx.db, async (db) => {
    await write(db, "rolled-back");
    await savepoint(db, (inner) => write(inner, "nested"));
    throw undo;
  }).catch((error: unknown) => (error === undo ? undefined : Promise.reject(error)));
  await write(tx.db, "after");
}
