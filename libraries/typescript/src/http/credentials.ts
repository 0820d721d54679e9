// Tells the callers of an operation apart, so that nobody gets the reply to another's `Idempotency-Key`.
//
// The runtime and the other library make the same digest. `libraries/secret-cases.json` tests all three.

import { pbkdf2, pbkdf2Sync } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";
import { promisify } from "node:util";

/** A header with one of these in its name says who is calling. Gateways have many names for that. */
const IDENTIFYING =
  /account|api-?key|auth|client-(cert|id)|consumer|cookie|customer|email|jwt|oidc|passw|principal|secret|session|tenant|token|user/;
const NOT_IDENTIFYING = /^:|csrf|sec-fetch|user-agent|xsrf/;
/** The cookies of analytics and load balancers, which change between two tries of one caller. */
const PASSING_COOKIE = /^(AWSALB|__cf|_fbp|_ga|_gcl|_gid)/;
/** A secret whose JSON is shorter may have been chosen by a person. */
const GUESSABLE_BYTES = 26;
/** The rounds for a secret that could be guessed. They take a few milliseconds. */
const SLOW_ROUNDS = 20_000;

function identifyingLines(headers: IncomingHttpHeaders): string[] {
  return Object.entries(headers).flatMap(([name, value = ""]) => {
    if (!IDENTIFYING.test(name) || NOT_IDENTIFYING.test(name)) return [];
    if (name !== "cookie") return [`${name}:${value.toString()}`];
    const cookies = String(value).split(";");
    return cookies.flatMap((cookie) => (PASSING_COOKIE.test(cookie.trim()) ? [] : [`cookie:${cookie.trim()}`]));
  });
}

/** The digest by which a repeated request shows that it has the credentials and the secrets of the first. */
export async function digest(
  salt: string,
  headers: IncomingHttpHeaders,
  secrets: readonly [string, string][],
): Promise<string> {
  const lines = identifyingLines(headers);
  const isBasic = lines.some((line) => /authorization:basic /i.test(line));
  const isGuessable = isBasic || secrets.some(([, json]) => json.length < GUESSABLE_BYTES);
  const material = [...lines, ...secrets.map(([name, json]) => `${name}=${json}`)].sort().join("\n");
  if (material === "") return "";
  const derived = isGuessable
    ? await promisify(pbkdf2)(material, salt, SLOW_ROUNDS, 16, "sha256")
    : pbkdf2Sync(material, salt, 1, 16, "sha256");
  return derived.toString("base64url");
}

function asId(value: unknown): string | undefined {
  return typeof value === "string" || typeof value === "number" ? String(value) || undefined : undefined;
}

/** The id of the user whom Passport, `@fastify/jwt`, `express-jwt` or the like has left on the framework's request. */
export function userIdOf(raw: unknown): string | undefined {
  const { user, auth } = (raw ?? {}) as { user?: unknown; auth?: unknown };
  const found = user ?? (typeof auth === "object" ? auth : undefined);
  if (typeof found !== "object" || found === null) return asId(found);
  const ids = ["id", "sub", "userId", "user_id", "username"].map((name) => asId(Reflect.get(found, name)));
  return ids.find((id) => id !== undefined);
}
