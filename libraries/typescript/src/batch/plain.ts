// Tells the statements that leave a session as it is from those that may change it.

/** Space, parentheses and comments. A nested comment does not match, so its statement is not plain. */
const LEADING = String.raw`(?:[\s(]|--[^\n\r]*[\n\r]|/\*(?:(?!/\*|\*/)[^])*\*/)*`;
const COMMAND = String.raw`select|insert|update|delete|merge|with|values|table|savepoint|release|rollback\s+to`;
const BEGINNING = new RegExp(String.raw`^${LEADING}(?:${COMMAND})\b`, "i");

/** A second statement, or a way in which a query can reach the settings or a temporary table. */
const SUSPECT =
  /;(?!\s*$)|\b(?:set_config|pg_settings|temp|temporary|pg_temp\w*|mesh(?!\.(?:read_saga|find_rows|record_rows)\b))\b|u&|_to_xml/i;

/**
 * Whether a statement only reads and writes rows, provided that the schema has no function of the application's. The
 * text is not parsed, so a word in a string or a comment counts too. That costs a reset at worst.
 */
export function isPlain(text: string): boolean {
  return BEGINNING.test(text) && !SUSPECT.test(text);
}
