// Restores transaction-local settings at the end of a savepoint, whose release would keep them.
//
// PostgreSQL cannot list custom settings such as `app.tenant`. Their names therefore come from the statements, and from
// the database's functions and row security policies.

import type { Answer } from "./driver.ts";

export type Send = (...args: unknown[]) => Promise<Answer>;

/** By the name of a setting, whether it is transaction-local. A value for the session outlives a real commit too. */
export type Settings = ReadonlyMap<string, boolean>;

const NAME = String.raw`(?<name>time\s+zone|session\s+authorization|[\w$."]+)`;
const NAME_ARGUMENT = String.raw`\s*\(\s*(?:'(?<name>[^']+)'|\$(?<parameter>\d+))`;
const MENTIONS = [
  String.raw`\bset\s+local\s+${NAME}`,
  String.raw`(?<session>(?:^|;)\s*(?:re)?set\s+)(?!local\s)(?:session\s+)??(?!session\s+(?!authorization))${NAME}`,
  String.raw`\bset_config${NAME_ARGUMENT}(?<session>(?:[^()]|\([^()]*\))*,\s*false\s*\))?`,
  // This finds a custom setting even if its writer computes the name.
  String.raw`\bcurrent_setting\s*\(\s*'(?<name>\w+\.[^']+)'(?<read>)`,
].map((pattern) => new RegExp(pattern, "gi"));
const ALIASES = new Map([
  ["time zone", "timezone"],
  ["session authorization", "session_authorization"],
  ["schema", "search_path"],
]);

/** Objects below this id come with PostgreSQL. */
const FIRST_USER_OID = 16_384;
const SOURCES = `
  select source from pg_proc, coalesce(pg_get_function_sqlbody(oid), prosrc) as source
  where oid >= ${FIRST_USER_OID} and pronamespace <> 'mesh'::regnamespace and source ~* 'set_config|set\\s+local|current_setting'
  union select concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) from pg_policy`;

/** The settings that a text names. One that it both sets locally and for the session counts as local. */
export function settingsIn(text: string, values: readonly unknown[] = []): Settings {
  const settings = new Map<string, boolean>();
  for (const { groups = {} } of MENTIONS.flatMap((mention) => [...text.matchAll(mention)])) {
    const spelled = groups.name ?? String(values[Number(groups.parameter) - 1]);
    const words = spelled.toLowerCase().replaceAll('"', "").replace(/\s+/, " ");
    const name = ALIASES.get(words) ?? words;
    settings.set(name, groups.read === undefined ? settings.get(name) || !groups.session : (settings.get(name) ?? true));
  }
  return settings;
}

/** The settings that the database's own code names. */
export async function settingsInDatabase(send: Send): Promise<Settings> {
  return settingsIn((await send(SOURCES)).rows.map(({ source }) => source).join(";"));
}

/** The values that settings had before one savepoint changed them. */
export class SavedSettings {
  readonly #send: Send;
  readonly #values = new Map<string, unknown>();

  constructor(send: Send) {
    this.#send = send;
  }

  /** Call it before the statement that may change these settings. */
  async save(settings: Settings): Promise<void> {
    const unsaved = [];
    for (const [name, isLocal] of settings) {
      if (!isLocal) this.#values.delete(name);
      else if (!this.#values.has(name)) unsaved.push(name);
    }
    if (unsaved.length === 0) return;
    const text = "select name, current_setting(name, true) as value from unnest($1::text[]) as name";
    for (const { name, value } of (await this.#send(text, [unsaved])).rows) this.#values.set(String(name), value);
  }

  async restore(): Promise<void> {
    if (this.#values.size === 0) return;
    const text = `select set_config(name, value, true) from unnest($1::text[], $2::text[]) as saved (name, value)
                  where current_setting(name, true) is distinct from value`;
    await this.#send(text, [[...this.#values.keys()], [...this.#values.values()]]);
  }
}
