// Lengths of time.

const UNITS = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** A number with a unit, such as `"250ms"`, `"30s"`, `"15m"`, `"2h"` or `"7d"`, or else milliseconds. */
export type Duration = `${number}${keyof typeof UNITS}` | number;

export function milliseconds(duration: Duration): number {
  const [, count, unit] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)$/.exec(String(duration)) ?? [];
  const result = Math.round(
    typeof duration === "number" ? duration : Number(count) * UNITS[unit as keyof typeof UNITS],
  );
  if (Number.isSafeInteger(result) && result >= 0) return result;
  const given = typeof duration === "string" ? JSON.stringify(duration) : String(duration);
  throw new RangeError(`${given} is no duration: write "250ms", "30s", "15m", "2h", "7d", or milliseconds from 0`);
}

/** Spells a duration in the largest unit that divides it. */
export function spell(duration: Duration): string {
  const total = milliseconds(duration);
  const [unit, size] = Object.entries(UNITS).findLast(([, size]) => total % size === 0) ?? ["ms", 1];
  return `${total / size}${unit}`;
}
