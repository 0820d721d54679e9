// Records rows as a handler finds and leaves them, for the tables that the service captures with `asFound`.

import { call } from "./database.ts";
import type { Effect, Emitter } from "./effects.ts";
import type { Claim } from "./tx.ts";

/** Runs a handler between the two statements that record its rows. `input` gives its event or request as JSON. */
export async function recordingRows<Db, Ran extends { effects: Effect[] }>(
  { database, db, seed }: Claim<Db>,
  { tables = [] }: Emitter,
  input: () => string | undefined | Promise<string | undefined>,
  run: () => Promise<Ran>,
): Promise<Ran> {
  const recorded = tables.filter((table) => table.as_found);
  const text = recorded.length > 0 && !process.env.MESH_SANDBOX && (await input());
  if (!text) return run();
  const found: string | null = await call(database, db, "find_rows", JSON.stringify(recorded), text);
  const ran = await run();
  const published = ran.effects.flatMap((effect) => ("data" in effect ? [effect.data] : []));
  if (found) await call(database, db, "record_rows", seed, found, JSON.stringify(published));
  return ran;
}
