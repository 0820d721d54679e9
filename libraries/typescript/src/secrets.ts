// Finds secrets by the names of their fields, and keeps them out of the database.
//
// The runtime and the other library have the same rules. `libraries/secret-cases.json` tests all three.

import { Problem, type ReplyData } from "./reply.ts";

export const REDACTED = "redacted";

const PASSWORD = /(password|passwd|passphrase|pwd)(hash|digest)?$/;
const SECRET_PART = new RegExp(
  "passw|passphrase|passcode|passport|pwd|secret|credential|authori[sz]ation|csrf|xsrf|cvv|cvc|mnemonic" +
    "|(api|access|private|session|signing|encryption)key|seedphrase|securityanswer|socialsecurity" +
    "|(access|auth|backup|mfa|pin|recovery|reset|security|sort|verification)code" +
    "|(account|card|routing)number|(credit|debit)card|bankaccount",
);
/** Short terms count only as words, which leaves out `shipping`, `discard` and `max_tokens`. */
const SECRET_WORD = /(token|otp)(hash|digest)?\b|\b(auth|cards?|cookies?|ibans?|jwt|pan|pass|pins?|pw|ssn)\b/;
/** The last word of a field that only describes a secret, such as `password_changed_at`. */
const DESCRIBING = /\b(amount|at|balance|brand|count|id|method|on|state|status|type) *$/;
const SECRET_ID = /(national|secret|tax)id$/;
const WORD_BREAK = /(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z]{2})|[^a-zA-Z]+/g;

/** The declarations that add to the names which are secret by themselves, or take from them. */
export interface Secrets {
  readonly personal?: readonly string[];
  readonly secret?: readonly string[];
}

/** A personal field is kept for its pseudonym, unless it is a password. */
export function isSecret({ personal, secret }: Secrets, name: string): boolean {
  if (secret?.includes(name)) return true;
  const letters = name.replace(/[^a-zA-Z]/g, "").toLowerCase();
  if (personal?.includes(name)) return PASSWORD.test(letters);
  const words = name.replace(WORD_BREAK, " ").toLowerCase();
  const hasTerm = SECRET_PART.test(letters) || SECRET_WORD.test(words);
  return (hasTerm && !DESCRIBING.test(words)) || SECRET_ID.test(letters);
}

/** The JSON of `value` without its secret fields, and the name and the JSON of each. A null or a flag stays. */
export function redact(secrets: Secrets, value: object): { json: string; removed: [string, string][] } {
  const removed: [string, string][] = [];
  const json = JSON.stringify(value, (name, field: unknown) => {
    if (field === undefined || field === null || typeof field === "boolean" || !isSecret(secrets, name)) return field;
    removed.push([name, JSON.stringify(field)]);
    return REDACTED;
  });
  return { json, removed };
}

/** Whether a secret field has text in it. A number or a flag, such as a count of tokens, gives nothing away. */
export function holdsSecret(secrets: Secrets, value: unknown, isInSecret = false): boolean {
  if (typeof value !== "object" || value === null) return isInSecret && typeof value === "string" && value !== "";
  return Object.entries(value).some(([name, it]) => holdsSecret(secrets, it, isInSecret || isSecret(secrets, name)));
}

/** Recovery cannot encrypt a reply, so it drops one with a secret. A repeat is told so, and can wait for the outcome. */
export function replyToStore(secrets: Secrets, reply: ReplyData): ReplyData {
  if (!holdsSecret(secrets, reply.body)) return reply;
  const problem = Problem.conflict("the request was done, and its reply was not stored because it held a secret");
  return { status: problem.status, body: problem.toJSON(), awaiting: reply.awaiting };
}
