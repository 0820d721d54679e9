// Takes secrets out of the text of a handler's error, and personal values out of its line in the log.
// `redaction-cases.json` holds this library, the one in Python and the runtime to the same rules.

import { isObject } from "./json.ts";

const REDACTED = "[redacted]";
const MASKED = "[masked]";
const SECRET_NAME =
  "(?:passw(?:or)?d|passphrase|secret|credentials?|authorization|token|(?:api|access|secret|private).?key" +
  "|cv[cv]2?|(?:\\b|_)(?:pin|otp|iban|ssn)|(?:card|account).?number)";
/** The text after the first group of each pattern is redacted. */
const SECRETS = [
  // A refused row, and the parameters of its statement.
  /(Failing row contains |\[parameters: |\bKey \([^)]*\)=).*/,
  // A URL's password.
  /(:\/\/[^\s/:"']*:)[^\s/"']*(?=@)/,
  // All of a URL after its host, since a key may also be a part of the path.
  /(:\/\/[^\s/?#"'<>]+[/?#]|\burl: \/)[^\s"'<>]*[^\s"'<>).,:;]/,
  /([?&][\w.%-]+=)[^\s&"'<>)]+/,
  /(\bbearer |authorization\W{1,4}basic )[\w.~+/=-]{8,}/,
  /(NAME\\?["']?\s*[:=]\s*\\?")[^"]+/,
  /(NAME\\?["']?\s*[:=]\s*\\?')[^']+/,
  /(NAME=)[^\s&"',;)]+/,
  // After a colon, a plain word is the rest of a sentence.
  /(NAME["']?(?: provided)?: )[^\s"',;)]*[\d_-][^\s"',;)]*/,
].map(({ source }) => new RegExp(source.replace("NAME", SECRET_NAME), "gi"));
const SECRET_VARIABLE = /(?:passw(?:or)?d|passphrase|secret|credentials?|tokens?|key)$/i;
const MAIL_ADDRESS = /(?<![\p{L}\w.+-])[\p{L}\w.+-]+@(?:[\p{L}\w-]+\.)+[a-z]{2,}/giu;
/** A value of this length is found even inside a word. A shorter one would turn up there by chance. */
const DISTINCTIVE = 8;
const TEXT_BYTES_MIN = 2;
const DIGITS_MIN = 4;

/** The text without what looks like a credential, and without the values of the process's secret variables. */
export function withoutSecrets(text: string, variables: NodeJS.ProcessEnv = process.env): string {
  let redacted = text;
  for (const [name, value = ""] of Object.entries(variables)) {
    const isSecret = value.length >= DISTINCTIVE && !value.startsWith("/") && SECRET_VARIABLE.test(name);
    if (isSecret) redacted = redacted.replaceAll(value, REDACTED);
  }
  return SECRETS.reduce((rest, pattern) => rest.replace(pattern, `$1${REDACTED}`), redacted);
}

/** The text without secrets, mail addresses, and the values in the JSON `given` other than `key`. */
export function forLog(text: string, given: unknown, key?: string): string {
  const values = valuesIn(given).filter((value) => value !== key);
  return masked(withoutSecrets(text), values).replace(MAIL_ADDRESS, MASKED);
}

/** The values of JSON that could identify somebody: those in `fields` at any depth, or else all. */
export function valuesIn(data: unknown, fields?: ReadonlySet<string>): string[] {
  if (Array.isArray(data)) return data.flatMap((item) => valuesIn(item, fields));
  if (isObject(data)) {
    return Object.entries(data).flatMap(([name, value]) => valuesIn(value, fields?.has(name) ? undefined : fields));
  }
  if (fields) return [];
  if (typeof data === "string") return Buffer.byteLength(data.trim()) >= TEXT_BYTES_MIN ? [data] : [];
  return typeof data === "number" && String(data).length >= DIGITS_MIN ? [String(data)] : [];
}

export function masked(text: string, values: string[]): string {
  const lower = text.toLowerCase();
  const found = [...new Set(values.flatMap(spellings))].filter((spelling) => lower.includes(spelling.toLowerCase()));
  if (found.length === 0) return text;
  // A value that is a part of a longer one must not break that one up.
  const patterns = found.sort((one, other) => other.length - one.length).map(patternOf);
  return text.replace(new RegExp(patterns.join("|"), "gi"), MASKED);
}

function spellings(value: string): string[] {
  const escaped = JSON.stringify(value).slice(1, -1);
  const inAscii = escaped.replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
  // The detour through bytes replaces a lone surrogate, which a URL cannot have.
  return [value.trim(), escaped, inAscii, encodeURIComponent(Buffer.from(value).toString())];
}

function patternOf(spelling: string): string {
  const literal = spelling.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  if (Buffer.byteLength(spelling) >= DISTINCTIVE) return literal;
  const word = /^\d+$/.test(spelling) ? "\\d" : "[a-z]";
  return `(?<!${word})${literal}(?!${word})`;
}
