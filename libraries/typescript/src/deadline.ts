// Limits how long the library waits.

/** The most that a timer of Node.js or a timeout of PostgreSQL takes. */
export const FOREVER_MS = 2 ** 31 - 1;

/** As in the runtime, a limit lasts an hour longer in tests that a stalled machine must not fail. */
export function limit(milliseconds: number): number {
  return Math.min(milliseconds + (process.env.TESTKIT_PATIENT === "1" ? 3_600_000 : 0), FOREVER_MS);
}

/** Gives the result of `work`, or undefined if the limit ends first. The work is not cancelled. */
export async function within<Result>(milliseconds: number, work: Promise<Result>): Promise<Result | undefined> {
  let timer: NodeJS.Timeout | undefined;
  // Timers run before sockets are read, so after a blocked event loop an answer that has arrived would count as late.
  const late = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => setImmediate(resolve, undefined), limit(milliseconds));
  });
  try {
    return await Promise.race([work, late]);
  } finally {
    clearTimeout(timer);
  }
}
