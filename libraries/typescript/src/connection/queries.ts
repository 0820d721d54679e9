// Reads and answers the calls of a client's `query`, in each of its forms.

import { AsyncResource } from "node:async_hooks";

/** The text of a call. A custom query, such as a cursor or a COPY, writes to the connection as it likes. */
export function readQuery([query, given]: unknown[]): { text?: string; values?: unknown[]; isCustom: boolean } {
  const { text, values, submit } = (typeof query === "string" ? { text: query } : Object(query)) as Record<string, unknown>;
  return { text: typeof text === "string" ? text : undefined, values: [given, values].find(Array.isArray), isCustom: Boolean(submit) };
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

/** The same call, in the form that returns a promise. */
export function withoutCallback([query, values]: unknown[]): unknown[] {
  const config = Object(query).callback ? Object.create(query as object, { callback: { value: undefined } }) : query;
  return [config, typeof values === "function" ? undefined : values];
}

/** Gives the result to a call in the way that its form expects. */
export function answer(result: Promise<unknown>, args: unknown[]): unknown {
  const report = callbackOf(args);
  if (!report) return result;
  result.then(
    (value) => process.nextTick(report, null, value),
    (error: unknown) => process.nextTick(report, error),
  );
  return undefined;
}

/** The answer to a statement that is not sent. */
export function emptyAnswer(command = ""): object {
  return { command, rowCount: null, rows: [], fields: [] };
}

/** Answers a call that is not sent. */
export function skip(args: unknown[]): unknown {
  return answer(Promise.resolve(emptyAnswer()), args);
}

/** Makes a call through `send` when `wait` runs it, and returns at once what its form expects. */
export function defer(
  args: unknown[],
  send: (...args: unknown[]) => unknown,
  wait: (start: () => unknown[]) => Promise<unknown[]>,
): unknown {
  const { isCustom } = readQuery(args);
  // The array keeps `wait` from awaiting the server's answer.
  const sent = wait(() => [send(...(isCustom ? args : withoutCallback(args)))]);
  if (!isCustom) return answer(sent.then(([result]) => result), args);
  // Only a transaction that has failed already refuses a custom query, and that failure is reported.
  sent.catch(() => undefined);
  return args[0];
}

/** A callback would run in the context of the socket, where its next query no longer belongs to the handler. */
export function inCallersContext(args: unknown[]): unknown[] {
  return args.map((argument) => (typeof argument === "function" ? AsyncResource.bind(argument as () => void) : argument));
}
