// Tells whether a statement may share a transaction. `libraries/plain-statements.json` tests every copy of this rule.

import { tokens } from "../sql.ts";

const COMMANDS = new Set(["select", "insert", "update", "delete", "merge", "with", "values", "table"]);
const SAVEPOINT_COMMANDS = new Set(["savepoint", "release", "rollback"]);

/** The exceptions to `SUSPECTS`. */
const HARMLESS = [
  /\bpg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)\b/gi,
  /\bpg_trigger_depth\b/gi,
  /\bmesh\.(read_saga|find_rows|record_rows|original_time)\b/gi,
  /(^|[()\n]|\*\/)[ \t]*(insert|merge)\s+into\b/gi,
];

const SUSPECTS: [RegExp, string][] = [
  [/;\s*\S/, "is followed by another"],
  [/\b(set_config|set_limit|setseed|isn_weak|lo_open|dblink\w*|pg_settings|pg_temp\w*)\b/i, "can change the session"],
  // After any other word than `insert` or `merge`, it creates a table.
  [/\binto\b/i, "does more than read and write rows"],
  [/\b(txid_\w+|pg_current_xact_id\w*|[xc]min|[xc]max)\b|(::|\bas\s)\s*xid\b/i, "reads the identity of its transaction"],
  [/\bpg_(notify|logical_emit_message)\b/i, "waits for the commit"],
  [/\b(pg_[a-z]|lock_timeout\b)/i, "uses the state of the server"],
  [/\b(mesh"?\s*(\.|--|\/\*)|set_context\b)/i, "uses the schema mesh"],
  [/_to_xml|\b(ts_stat|ts_rewrite|crosstab\d?|connectby|xpath_table)\b/i, "runs a query from a string"],
  [/\bu&["']/i, "has quotes or comments that cannot be read"],
];

/**
 * Why a statement has to run alone, as words that follow "a statement that". It is undefined if the statement only reads
 * and writes rows, provided that its schema is plain too. A suspect word in a string or a comment counts as well.
 */
export function whyNotPlain(text: string): string | undefined {
  const rest = tokens(text);
  let command = rest.next().value ?? "";
  while (command === "(") command = rest.next().value ?? "";
  if (SAVEPOINT_COMMANDS.has(command)) return "can catch an error";
  if (!COMMANDS.has(command)) return "does more than read and write rows";
  const searched = HARMLESS.reduce((left, harmless) => left.replace(harmless, " "), text);
  return SUSPECTS.find(([suspect]) => suspect.test(searched))?.[1];
}
