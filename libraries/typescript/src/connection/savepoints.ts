// Drops the effects of a savepoint that is rolled back.
//
// The server's answer names the command that it has run, whether an ORM or the handler wrote it. So a statement is read
// only once it is known to concern a savepoint, and no statement is added.

import { processWide } from "../copies.ts";
import type { Client } from "./driver.ts";
import { sessionOf } from "./session.ts";

/** By the first word of a statement, the command that the server reports for it. */
const COMMANDS = new Map([
  ["savepoint", "SAVEPOINT"],
  ["release", "RELEASE"],
  ["rollback", "ROLLBACK"],
]);
const REPORTED = new Set(COMMANDS.values());

const STRING = String.raw`[eE]'(?:\\[^]|''|[^'\\])*'|'[^']*'|(?<tag>\$(?:[\p{L}_][\p{L}\d_]*)?\$)[^]*?\k<tag>`;
const NAME = String.raw`"(?<quoted>(?:""|[^"])*)"|(?<word>[\p{L}\d_$]+)`;
const TOKEN = String.raw`--.*|(?<comment>/\*)|${STRING}|${NAME}|(?<end>;)`;

/** The position after a block comment whose inside begins at `start`. Such comments nest. */
function afterComment(text: string, start: number): number {
  let depth = 1;
  for (const { 0: mark, index } of text.slice(start).matchAll(/\/\*|\*\//g)) {
    depth += mark === "/*" ? 1 : -1;
    if (depth === 0) return start + index + mark.length;
  }
  return text.length;
}

/** The statements of a text that concern savepoints, each as its command and the savepoint's name. */
export function savepointStatements(text: string): { command: string; name: string }[] {
  const statements: string[][] = [[]];
  const tokens = new RegExp(TOKEN, "gu");
  for (let token; (token = tokens.exec(text));) {
    const { comment, quoted, word, end } = token.groups ?? {};
    const name = quoted?.replaceAll('""', '"') ?? word?.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
    if (comment) tokens.lastIndex = afterComment(text, tokens.lastIndex);
    else if (end) statements.push([]);
    else if (name !== undefined) statements.at(-1)?.push(name);
  }
  return statements.flatMap((words) => {
    const command = COMMANDS.get(words[0] ?? "");
    return command ? [{ command, name: words.at(-1) ?? "" }] : [];
  });
}

/** The connections of the application's own transactions, as far as their adapters know them. */
export const applicationClients = processWide("applicationClients", new WeakMap<object, Client | undefined>());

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
