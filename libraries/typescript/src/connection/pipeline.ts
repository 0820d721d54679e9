// Sends several statements in one round trip. After an error the server skips the rest of them.
//
// The values are bound, so they appear in no statement's text. The statements have no names, so any pooler takes them.

import type { Client, Connection } from "./driver.ts";

export interface Statement {
  readonly text: string;
  readonly values?: readonly string[];
}

/** How a statement has ended: its command tag, and the first value of its row. */
export interface Completion {
  readonly command: string;
  readonly value: string | undefined;
}

export interface Sent extends Statement {
  /** Gets the completion at once, even if a later statement waits for a lock. */
  readonly onCompleted?: (completion: Completion) => void;
}

/** The native bindings have no `connection`, and a client with the option `pipeline` refuses a custom query. */
function canPipeline(client: Client): boolean {
  return Boolean(client.connection) && !client.pipeline;
}

/** A custom query of node-postgres, whose client calls its methods. */
export class Pipeline {
  /** One for each statement that has succeeded so far. */
  readonly completions: Completion[] = [];
  /** For instrumentation. */
  readonly text: string;
  /** A client with a `query_timeout` wraps it. */
  callback: (error?: Error) => void = () => undefined;
  /** False while its last statement waits behind other queries of the client. */
  isSent = false;
  readonly #statements: readonly Sent[];
  #value: string | undefined;

  constructor(statements: readonly Sent[]) {
    this.#statements = statements;
    this.text = statements.map(({ text }) => text).join("; ");
  }

  /** Resolves when every statement has succeeded. A client that cannot pipeline gets them one by one. */
  async run(client: Client): Promise<void> {
    if (!canPipeline(client)) return this.#runInTurn(client);
    return new Promise((resolve, reject) => {
      this.callback = (error) => (error ? reject(error) : resolve());
      void client.query(this);
    });
  }

  submit(connection: Connection): void {
    this.isSent = true;
    connection.stream.cork?.();
    for (const statement of this.#statements) {
      connection.parse({ text: statement.text });
      connection.bind({ values: statement.values });
      connection.execute({});
      if (statement.onCompleted && statement !== this.#statements.at(-1)) connection.flush();
    }
    connection.sync();
    connection.stream.uncork?.();
  }

  handleDataRow({ fields }: { fields: string[] }): void {
    this.#value = fields[0];
  }

  handleCommandComplete({ text }: { text: string }): void {
    this.#complete({ command: text, value: this.#value });
    this.#value = undefined;
  }

  handleError(error: Error): void {
    this.callback(error);
  }

  handleReadyForQuery(): void {
    this.callback();
  }

  async #runInTurn(client: Client): Promise<void> {
    for (const statement of this.#statements) {
      this.isSent = statement === this.#statements.at(-1);
      const { command, rows } = await client.query(statement.text, statement.values);
      this.#complete({ command, value: Object.values(rows[0] ?? {})[0] as string | undefined });
    }
  }

  #complete(completion: Completion): void {
    this.#statements[this.completions.length]?.onCompleted?.(completion);
    this.completions.push(completion);
  }
}
