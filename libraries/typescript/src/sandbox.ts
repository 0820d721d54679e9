// Keeps a program in the sandbox of a replay or of `explore` away from every other database.
//
// The sandbox passes its database in MESH_DATABASE_URL, but an application may take its address from somewhere else.

import { processWide } from "./copies.ts";

export const SANDBOX_REMEDY = "let it take its database's address from MESH_DATABASE_URL when that is set";

/** By a recorded publisher's name, the check of its database that comes before a replayed request. */
export const rerunChecks: Map<string, () => Promise<unknown>> = processWide("rerunChecks", new Map());

/** The program is in a sandbox, and its database is not. */
export class OutsideSandbox extends Error {
  constructor(found: unknown) {
    super(`this is a sandbox, but the program is connected to the database ${found}: ${SANDBOX_REMEDY}`);
  }
}

/** The name of the sandbox's database. It is undefined outside a sandbox. */
export function sandboxDatabase(): string | undefined {
  return process.env.MESH_SANDBOX_DATABASE || undefined;
}

/** Throws in a sandbox if `query` reaches another database. Outside a sandbox it sends nothing. */
export async function checkSandbox(query: (text: string) => Promise<Record<string, unknown>[]>): Promise<void> {
  const expected = sandboxDatabase();
  if (!expected) return;
  const [found] = await query("select current_database()::text as name");
  if (found?.name === expected) return;
  // This fails an open transaction, so an application that catches the error cannot commit either.
  await query("do $$ begin raise 'a sandbox must not use this database'; end $$").catch(() => undefined);
  throw new OutsideSandbox(found?.name);
}
