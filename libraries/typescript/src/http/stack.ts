// Encodes an error's stack for the header `Mesh-Stack`, which the sidecar stores with a dead letter.

import { isObject } from "../json.ts";
import { framesOf } from "../report.ts";

/** With the other headers, it must fit the 4 KiB that a proxy may allow. */
const BYTES_MAX = 2400;
const CAUSES_MAX = 3;

/** The frames of the error and of its causes. Their messages are left out, because an ORM's quote values. */
export function stackHeader(error: unknown): Record<string, string> {
  return { "mesh-stack": Buffer.from(linesOf(error, 0).join("\n")).subarray(0, BYTES_MAX).toString("base64") };
}

function linesOf(error: unknown, depth: number): string[] {
  if (!isObject(error) || typeof error.stack !== "string" || depth > CAUSES_MAX) return [];
  const name = String(error.name);
  return [
    depth === 0 ? name : `caused by ${name}`,
    ...framesOf(error).map((frame) => `  ${frame}`),
    ...linesOf(error.cause, depth + 1),
  ];
}
