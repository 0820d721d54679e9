// The URL's parameter `password_file`, for a password that changes, such as a hosted database's short-lived token.

import { readFileSync } from "node:fs";
import { parse } from "node:querystring";

import pg from "pg";

/** The first line of a file. It is empty while its writer has removed the file. */
function firstLine(path: string): string {
  try {
    return new TextDecoder().decode(readFileSync(path)).split(/\r?\n/)[0] ?? "";
  } catch {
    return "";
  }
}

/** Extends `Base` to read the password file of `url` for each connection. Without such a file, it is `Base` itself. */
export function readingPassword(url: string, Base?: typeof pg.Client): typeof pg.Client | undefined {
  const parameters = Object.entries(parse((url.split(/\?(.*)/s)[1] ?? "").replaceAll("+", "%2B")));
  const paths = parameters.filter(([name]) => /^password[-_]?file$/i.test(name)).flatMap(([, value]) => value);
  const path = paths.at(-1) ?? "";
  if (!path) return Base;
  let password = "";
  return class Client extends (Base ?? pg.Client) {
    constructor(config?: string | pg.ClientConfig) {
      const given = typeof config === "string" ? { connectionString: config } : config;
      password = firstLine(path) || password;
      // A URL overrides the option `password`, even if it has none.
      const connectionString = `${given?.connectionString ?? url}&password=${encodeURIComponent(password)}`;
      super({ ...given, connectionString });
    }
  };
}
