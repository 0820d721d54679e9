// The probe on node-postgres and Express, with a body parser before the mount.

import express from "express";

import { postgres } from "../../src/adapters/pg.ts";
import { middleware } from "../../src/mounts/express.ts";
import { probe } from "./service.ts";

const service = probe({
  connect: (url: string) => postgres(url),
  add: (db, kind, key, note) =>
    db.query("insert into probe_row (kind, key, note) values ($1, $2, $3)", [kind, key, note]),
  find: async (db, kind, key) =>
    (await db.query("select note from probe_row where kind = $1 and key = $2", [kind, key])).rows[0]?.note,
  clear: (db, kind) => db.query("delete from probe_row where kind = $1", [kind]),
  async savepoint(db, work) {
    await db.query("savepoint probe");
    try {
      await work(db);
    } catch (error) {
      await db.query("rollback to savepoint probe");
      throw error;
    } finally {
      await db.query("release savepoint probe");
    }
  },
  misquery: (db) => db.query("select $1::int, $2::int", [1]),
});

await service.main(({ host, port }) => express().use(express.json(), middleware(service)).listen(port, host));
