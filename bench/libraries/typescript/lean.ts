// The statements of the lean saga, and its one setting.

import { readFileSync } from "node:fs";

/** Whether the services react in the steps of a saga with state, instead of in subscribers. */
export const HAS_STEPS = Boolean(process.env.LEAN_STEPS);

/** With a name, a statement is prepared once on each connection, as those of the orchestrators are. */
export function statement(name: string): { name: string; text: string } {
  return { name, text: readFileSync(`statements/${name}.sql`, "utf8") };
}
