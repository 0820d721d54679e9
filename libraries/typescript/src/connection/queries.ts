// Reads and answers the calls of a client's `query`, in each of its forms.

import { AsyncResource } from "node:async_hooks";

/** The text of a call. A custom query, such as a cursor or a COPY, writes to the connection as it likes. */
export function readQuery([query]: unknown[]): { text: string | undefined; isCustom: boolean } {
  const { text, submit } = (typeof query === "string" ? { text: query } : Object(query)) as Record<string, unknown>;
  return { text: typeof text === "string" ? text : undefined, isCustom: Boolean(submit) };
}

function callbackOf(args: unknown[]) {
  const { callback } = Object(args[0]) as { callback?: unknown };
  return [callback, ...args].findLast((argument) => typeof argument === "function");
}

/** Fails a call in the way that its form expects. */
export function refuse(error: unknown, args: unknown[]): unknown {
  const report = callbackOf(args);
  if (report) return process.nextTick(report, error);
  if (readQuery(args).isCustom) throw error;
  return Promise.reject(error);
}

/** Answers a call that is not sent. */
export function skip(args: unknown[], command = ""): unknown {
  const answer = { command, rowCount: null, rows: [], fields: [] };
  const report = callbackOf(args);
  return report ? process.nextTick(report, null, answer) : Promise.resolve(answer);
}

/** A callback would run in the context of the socket, where its next query no longer belongs to the handler. */
export function inCallersContext(args: unknown[]): unknown[] {
  return args.map((argument) => (typeof argument === "function" ? AsyncResource.bind(argument as () => void) : argument));
}
