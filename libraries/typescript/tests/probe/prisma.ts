// The probe on Prisma and Fastify.

import { PrismaPg } from "@prisma/adapter-pg";
import fastify from "fastify";

import { prisma } from "../../src/adapters/prisma.ts";
import { plugin } from "../../src/mounts/fastify.ts";
import { PrismaClient } from "./prisma/client/client.ts";
import { probe } from "./service.ts";

const service = probe({
  connect: (url: string) => prisma(new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) })),
  add: (db, kind, key, note) => db.probeRow.create({ data: { kind, key, note } }),
  find: async (db, kind, key) => (await db.probeRow.findFirst({ where: { kind, key } }))?.note,
  clear: (db, kind) => db.probeRow.deleteMany({ where: { kind } }),
  savepoint: (db, work) => db.$transaction(work),
  misquery: (db) => db.$queryRawUnsafe("select $1::int, $2::int", 1),
});

await service.main((address) => fastify().register(plugin(service)).listen(address));
