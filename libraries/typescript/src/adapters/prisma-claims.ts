// Finds the connection of a transaction that the application has opened with Prisma, which hides it.

import type { Client, Pool } from "../connection/driver.ts";
import { ownListener } from "../connection/hooks.ts";
import { withOverflows } from "../connection/overflow.ts";

/** Gives the connection that has received this answer to a publisher's claim. */
export type Claimant = (answer: unknown) => Client | undefined;

export function isClaim(text: string): boolean {
  return text.includes("mesh.claim_request(");
}

export function followClaims(pool: Pool): Claimant {
  const answers = new WeakMap<Client, string>();
  const listen = (client: Client) =>
    client.connection?.on("dataRow", ({ fields: [first] }: { fields: unknown[] }) => {
      if (typeof first === "string" && first.startsWith('{"seed"')) answers.set(client, first);
    });
  const clients = () => withOverflows(pool).flatMap(({ _clients }) => _clients);
  clients().forEach(listen);
  const forget = (_: unknown, client: Client) => answers.delete(client);
  pool.on("connect", listen).on("release", ownListener(forget));
  return (answer) => clients().find((client) => answers.get(client) === answer);
}
