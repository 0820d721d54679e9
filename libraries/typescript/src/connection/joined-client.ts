// The connection that the application's pool hands out in a handler that has `joinPool`.

import { statements } from "../sql.ts";
import { overlay, type Client } from "./driver.ts";
import { endsTransaction } from "./endings.ts";
import { JoinedTransaction, type Join } from "./join.ts";
import { enterScope } from "./nesting.ts";
import { answer, emptyAnswer, readQuery, refuse, withoutCallback } from "./queries.ts";
import type { Session } from "./session.ts";

const BEGIN = /^(?:begin|start transaction)(?: |$)/;
const MODES = /^set transaction (?!snapshot )/;
const END = /^(?:(commit|end)|rollback|abort)(?: work| transaction)?$/;
const LEVELS = ["read committed", "repeatable read", "serializable"];

const sessions = new WeakMap<Client, Session<unknown>>();

/** The handler's session behind a connection that a pool has handed out, if that has joined one. */
export function joinedSession(client: Client): Session<unknown> | undefined {
  return sessions.get(client);
}

/** One use of the handler's connection, from the application's checkout until its release. */
export function joinedClient(join: Join): Client {
  const checkIn = join.checkOut();
  let transaction: JoinedTransaction | undefined;

  async function execute(args: unknown[]): Promise<unknown> {
    const { text = "" } = readQuery(args);
    const all = statements(text).flatMap((words) => (words.length > 0 ? [words.join(" ")] : []));
    const [only = ""] = all.length === 1 ? all : [];
    const ending = END.exec(only);
    if (ending) return emptyAnswer(await end(ending[1] ? "COMMIT" : "ROLLBACK"));
    if (BEGIN.test(only) || MODES.test(only)) return configure(only);
    if (endsTransaction(text) || all.some((statement) => BEGIN.test(statement))) {
      throw refusal("`begin`, `commit` and `rollback` must each be a query of their own");
    }
    if (transaction) return transaction.query(...args);
    // A statement outside a transaction is a transaction of its own, so its failure must not abort the handler's.
    const single = new JoinedTransaction(join);
    const [result] = await Promise.all([single.query(...args), single.end("COMMIT")]);
    return result;
  }

  /** Takes a `begin` or a `set transaction`. A savepoint cannot change the isolation level, but can be read-only. */
  async function configure(statement: string): Promise<unknown> {
    const { level } = join.session;
    const stricter = LEVELS.slice(Math.max(LEVELS.indexOf(level), 0) + 1).find((name) => statement.includes(name));
    if (stricter) throw refusal(`the isolation level cannot rise from ${level} to ${stricter}`);
    if (BEGIN.test(statement) && !transaction) enterScope((transaction = new JoinedTransaction(join)));
    await (statement.includes("read only") ? transaction?.query("set transaction read only") : transaction?.begun);
    return emptyAnswer(BEGIN.test(statement) ? "BEGIN" : "SET");
  }

  async function end(command: "COMMIT" | "ROLLBACK"): Promise<string> {
    const ending = transaction?.end(command);
    transaction = undefined;
    return ending ?? command;
  }

  function query(...args: unknown[]): unknown {
    // The connection serves one query at a time, so a query in the loop over a cursor would wait for ever.
    if (readQuery(args).isCustom) return refuse(refusal("a cursor or a COPY cannot run"), args);
    return answer(join.unlessStalled(execute(withoutCallback(args))), args);
  }

  function release(): void {
    // The rollback fails only if the handler's transaction has failed, which is reported there.
    end("ROLLBACK").catch(() => undefined);
    checkIn();
  }

  // Each query of a pool listens for errors, and Node.js warns of more than ten listeners. A query fails without one.
  const listen = (method: "on" | "once") => (name: unknown, listener: unknown) => {
    if (name !== "error") join.session.client[method](name as string, listener as () => void);
    return client;
  };
  const methods = { query, release, end: async () => release(), on: listen("on"), once: listen("once") };
  const client = overlay(join.session.client, methods);
  sessions.set(client, join.session);
  return client;
}

function refusal(rule: string): Error {
  return new Error(`on a pool that has joined a handler's transaction, ${rule}: use \`tx.db\` or \`outsideTransaction\``);
}
