// Asks the server about the processes behind a pool's connections, and ends abandoned transactions.

import { within } from "../deadline.ts";
import { serverError } from "../failure.ts";
import type { Client, Pool } from "./driver.ts";
import { hangUp, isFull, logIn } from "./outside.ts";

const ANSWER_WITHIN_MS = 5000;
/** How long the server waits for a terminated process to exit, which releases its locks. */
const EXIT_WITHIN_MS = 4000;

/**
 * A pooler whose own connections have all fallen silent looks busy too, and replaces them only when its clients leave.
 */
const QUEUE_MAX_SECONDS = 120;

/** Names a transaction by its process and its start. The process alone may serve another client of a pooler by now. */
export function transactionName(pid: string, start: string): string {
  return `${pid} || ' ' || extract(epoch from ${start})`;
}

const NAME = transactionName("pid", "xact_start");

/** A client that has waited for an answer for some time. */
export interface Suspect {
  readonly client: Client;
  readonly seconds: number;
  /** Present if the library has the client, and not the application. It has `wasIdle` until `begin` is answered. */
  readonly own: { name?: string; wasIdle?: boolean } | undefined;
}

/** Runs a statement on a new connection. It gives undefined if the statement stays in a pooler's queue. */
async function ask(pool: Pool, text: string, values: (client: Client) => unknown[]) {
  const client = await logIn(pool, ANSWER_WITHIN_MS);
  try {
    const answer = await within(ANSWER_WITHIN_MS, client.query(text, [values(client)]));
    return answer && { rows: answer.rows, pid: String(client.processID) };
  } finally {
    hangUp(client);
  }
}

function isForbidden(error: unknown): boolean {
  return serverError(error)?.code.startsWith("42") ?? false;
}

/**
 * Gives the suspects on whose statements the server is not working. The application's are given only if the server says
 * so.
 */
export async function unattended<Item extends Suspect>(pool: Pool, suspects: Item[]): Promise<Item[]> {
  const pidOf = ({ client, own }: Suspect) => own?.name?.split(" ")[0] ?? String(client.processID);
  const text = `select pid::text, ${NAME} as name, (state like 'idle%' or wait_event = 'ClientWrite')::text as waits
                from pg_stat_activity where pid::text = any ($1)`;
  let answer;
  try {
    answer = await ask(pool, text, (client) => [String(client.processID), ...suspects.map(pidOf)]);
  } catch (error) {
    // A refusal says nothing about running statements. But it is an answer, which a `begin` should have had too.
    if (isForbidden(error)) return suspects.filter(({ own }) => own && !own.name);
    return isFull(error) ? [] : suspects.filter(({ own }) => own);
  }
  if (!answer) return suspects.filter(({ own, seconds }) => own && seconds >= QUEUE_MAX_SECONDS);
  const backends = new Map(answer.rows.map((row) => [row.pid, row]));
  const isPooled = !backends.has(answer.pid);
  return suspects.filter((suspect) => {
    const [{ own }, backend] = [suspect, backends.get(pidOf(suspect))];
    if (!own && isPooled) return false;
    // A pooler serves its queue in order, so it would have answered `begin` before this question.
    if (own && !own.name) return true;
    return !backend || backend.waits === "true" || (own && backend.name && backend.name !== own.name);
  });
}

/**
 * Ends transactions whose connections are gone, which the server may never notice. Returns whether to try again later.
 */
export async function terminate(pool: Pool, names: string[]): Promise<boolean> {
  // Ending the wait for a standby would show a commit that the standby lacks.
  const text = `select pg_terminate_backend(pid, ${EXIT_WITHIN_MS}) from pg_stat_activity
                where ${NAME} = any ($1) and wait_event is distinct from 'SyncRep'`;
  return ask(pool, text, () => names).then(
    (answer) => !answer,
    (error: unknown) => !isForbidden(error),
  );
}
