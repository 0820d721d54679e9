// The probe on TypeORM and Express.

import express from "express";
import pg from "pg";
import { DataSource, EntitySchema } from "typeorm";

import { typeorm } from "../../src/adapters/typeorm.ts";
import { middleware } from "../../src/mounts/express.ts";
import { probe } from "./service.ts";

const Row = new EntitySchema<{ id: string; kind: string; key: string; note: string }>({
  name: "probe_row",
  columns: {
    id: { type: "bigint", primary: true, generated: true },
    kind: { type: "text" },
    key: { type: "text" },
    note: { type: "text" },
  },
});

const service = probe({
  connect: (url: string) => typeorm(new DataSource({ type: "postgres", url, entities: [Row], driver: pg })),
  add: (db, kind, key, note) => db.save(Row, { kind, key, note }),
  find: async (db, kind, key) => (await db.findOneBy(Row, { kind, key }))?.note,
  clear: (db, kind) => db.delete(Row, { kind }),
  savepoint: (db, work) => db.transaction(work),
  misquery: (db) => db.query("select $1::int, $2::int", [1]),
});

await service.main(({ host, port }) => express().use(middleware(service)).listen(port, host));
