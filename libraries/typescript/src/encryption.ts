// Encrypts a reply so that only a repeat of its request can read it.
//
// The encryption key derives from the `Idempotency-Key`, the query and the request's secrets, none of which is stored.
// The runtime and the other library do the same. `libraries/secret-cases.json` tests all three.

import { createCipheriv, createDecipheriv, pbkdf2, pbkdf2Sync, randomBytes } from "node:crypto";
import { promisify } from "node:util";

import type { ReplyData } from "./reply.ts";

const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** A secret whose JSON is shorter may have been chosen by a person. */
const GUESSABLE_BYTES = 26;
/** Slows down the guessing of such a secret by someone who has the database and the `Idempotency-Key`. */
const SLOW_ROUNDS = 20_000;

/** `secrets` are those of the path and the body, each as its name and its JSON. */
export async function deriveReplyKey(
  operation: string,
  key: string,
  query: string,
  secrets: readonly [string, string][],
): Promise<Buffer> {
  const lines = secrets.map(([name, json]) => `${name}=${json}`).sort();
  // A key may be quoted, and is the same key then.
  const password = `${key.replace(/["\\\s]/g, "")}\n${query}\n${lines.join("\n")}`;
  return secrets.some(([, json]) => json.length < GUESSABLE_BYTES)
    ? promisify(pbkdf2)(password, operation, SLOW_ROUNDS, 32, "sha256")
    : pbkdf2Sync(password, operation, 1, 32, "sha256");
}

/** Returns the nonce, the ciphertext and the tag, in base64. */
export function encryptReply(key: Buffer, reply: ReplyData): string {
  const nonce = randomBytes(NONCE_BYTES);
  const cipher = createCipheriv(CIPHER, key, nonce);
  const parts = [nonce, cipher.update(JSON.stringify(reply)), cipher.final(), cipher.getAuthTag()];
  return Buffer.concat(parts).toString("base64");
}

/** Returns undefined for the reply to another request. */
export function decryptReply(key: Buffer, encrypted: string): ReplyData | undefined {
  const bytes = Buffer.from(encrypted, "base64");
  const decipher = createDecipheriv(CIPHER, key, bytes.subarray(0, NONCE_BYTES));
  const json = decipher.setAuthTag(bytes.subarray(-TAG_BYTES)).update(bytes.subarray(NONCE_BYTES, -TAG_BYTES));
  try {
    decipher.final();
  } catch {
    return undefined;
  }
  return JSON.parse(json.toString()) as ReplyData;
}
