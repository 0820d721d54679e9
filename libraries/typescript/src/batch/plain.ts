// Tells the statements that leave a session as it is from those that may change it.

import { tokens } from "../sql.ts";

const COMMANDS = new Set("select insert update delete merge with values table savepoint release".split(" "));

/** A second statement, or a way in which a query can reach the settings or a temporary table. */
const SUSPECT =
  /;(?!\s*$)|\b(?:set_config|pg_settings|temp|temporary|pg_temp\w*|mesh(?!\.(?:read_saga|find_rows|record_rows)\b))\b|u&|_to_xml/i;

/**
 * Whether a statement only reads and writes rows, provided that the schema has no function of the application's. The
 * whole text is searched, so a suspect word in a string or a comment counts too. That costs a reset at worst.
 */
export function isPlain(text: string): boolean {
  const rest = tokens(text);
  let command = rest.next().value;
  while (command === "(") command = rest.next().value;
  const isKnown = command === "rollback" ? rest.next().value === "to" : COMMANDS.has(command ?? "");
  return isKnown && !SUSPECT.test(text);
}
