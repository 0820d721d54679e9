// Limits how long the library waits.

/** The most that a timer of Node.js or a timeout of PostgreSQL takes. */
export const FOREVER_MS: number = 2 ** 31 - 1;

let isUnderTest = false;

/**
 * Lets `TESTKIT_PATIENT=1` add an hour to each limit, so that a stalled machine cannot fail a test. Only the test kit
 * calls it, so production ignores that variable.
 */
export function allowPatience(): void {
  isUnderTest = true;
}

/** The length of a time limit in this process. */
export function limit(milliseconds: number): number {
  const isPatient = isUnderTest && process.env.TESTKIT_PATIENT === "1";
  return Math.min(milliseconds + (isPatient ? 3_600_000 : 0), FOREVER_MS);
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
