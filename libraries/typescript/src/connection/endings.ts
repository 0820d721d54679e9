// Finds the statements that would end a handler's transaction.
//
// The server's answer would tell too late. By then it may have run the next statement of the same text, or of a client
// with the option `pipeline`, and that statement has committed alone.

import { statements } from "../sql.ts";

/** A text without these words need not be read. */
const SUSPECT = /\b(?:commit|end|abort|rollback|prepare)\b/i;
const ENDING =
  /^(?:(?:commit|end|abort)(?: |$)|rollback(?! (?:work |transaction )?to )(?: |$)|prepare transaction (?!as |\())/;
/** The body of a routine in standard SQL has semicolons, and closes with `end`. */
const OPEN_ROUTINE = /^create (?:or replace )?(?:function|procedure) .* begin atomic(?! end$)(?: |$)/s;

/** Whether a statement of the text commits the transaction, rolls it back or prepares it. */
export function endsTransaction(text: string): boolean {
  if (!SUSPECT.test(text)) return false;
  let isInRoutine = false;
  for (const words of statements(text)) {
    const statement = words.join(" ");
    if (isInRoutine) isInRoutine = statement !== "end";
    else if (ENDING.test(statement)) return true;
    else isInRoutine = OPEN_ROUTINE.test(statement);
  }
  return false;
}
