// A client of Prisma 8, whose model is that of the probe.

import { defineContract, postgres15, postgresDriver } from "@prisma/orm-postgres/contract-builder";
import postgres from "@prisma/orm-postgres/runtime";
import type pg from "pg";

import { prisma } from "../src/adapters/prisma.ts";

export const contract = defineContract(
  { requiredCapabilities: [...postgres15, ...postgresDriver] },
  ({ field, model, type }) => ({
    models: {
      ProbeRow: model("ProbeRow", {
        fields: { key: field.column(type.String()).id(), note: field.column(type.String()) },
      }).sql({ table: "probe_row" }),
    },
  }),
);

export function connect(pool: pg.Pool) {
  const client = postgres({ contract, pg: pool });
  const database = prisma(client);
  return { client, database };
}
