// Drops the effects of a savepoint that is rolled back.
//
// The server's answer names the command that it has run, whether an ORM or the handler wrote it. So a statement is read
// only once it is known to concern a savepoint, and no statement is added.

import { processWide } from "../copies.ts";
import { statements } from "../sql.ts";
import type { Client } from "./driver.ts";
import { sessionOf } from "./session.ts";

/** By the first word of a statement, the command that the server reports for it. */
const COMMANDS = new Map([
  ["savepoint", "SAVEPOINT"],
  ["release", "RELEASE"],
  ["rollback", "ROLLBACK"],
]);
const REPORTED = new Set(COMMANDS.values());

/** The statements of a text that concern savepoints, each as its command and the savepoint's name. */
export function savepointStatements(text: string): { command: string; name: string }[] {
  return statements(text).flatMap((words) => {
    const command = COMMANDS.get(words[0] ?? "");
    const last = words.at(-1) ?? "";
    return command ? [{ command, name: last.startsWith('"') ? last.slice(1, -1).replaceAll('""', '"') : last }] : [];
  });
}

const BEFORE_NAME = /^(?:savepoint|release|release savepoint|rollback to|rollback to savepoint)$/;

/** The command and the name of a text that is one statement about a savepoint, and nothing else. */
export function onlySavepointStatement(text: string): { command: string; name: string } | undefined {
  const [words, ...others] = statements(text).filter((words) => words.length > 0);
  const isOnly = words && others.length === 0 && BEFORE_NAME.test(words.slice(0, -1).join(" "));
  return isOnly ? savepointStatements(text)[0] : undefined;
}

/** The connections of the application's own transactions, as far as their adapters know them. */
export const applicationClients: WeakMap<object, Client | undefined> = processWide("applicationClients", new WeakMap());

/**
 * Shortens `effects` whenever the transaction `db` is rolled back to a savepoint. The function that it returns ends
 * that, and says whether each rollback was to a savepoint that was made meanwhile.
 */
export function followSavepoints(db: unknown, effects: unknown[]): () => boolean {
  const client = sessionOf(db)?.client ?? applicationClients.get(db as object);
  const open: { name: string; effects: number }[] = [];
  let running: { query: unknown; statements: ReturnType<typeof savepointStatements> } | undefined;
  let isKnown = true;
  const onComplete = ({ text: command }: { text: string }) => {
    if (!client || !REPORTED.has(command)) return;
    const query = "_activeQuery" in client ? client._activeQuery : client.activeQuery;
    if (!running || running.query !== query) running = { query, statements: savepointStatements(query?.text ?? "") };
    const statement = running.statements.shift();
    const index = open.findLastIndex(({ name }) => name === statement?.name);
    if (statement?.command !== command) isKnown = false;
    else if (command === "SAVEPOINT") open.push({ name: statement.name, effects: effects.length });
    else if (command === "RELEASE") open.length = Math.max(index, 0);
    else if (index < 0) isKnown = false;
    else [effects.length, open.length] = [open[index]?.effects ?? 0, index + 1];
  };
  client?.connection?.on("commandComplete", onComplete);
  return () => {
    client?.connection?.off("commandComplete", onComplete);
    return isKnown;
  };
}
