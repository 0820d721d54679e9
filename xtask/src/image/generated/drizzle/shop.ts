import { drizzle as connect } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import * as sagamesh from "sagamesh";
import { event } from "sagamesh";
import { drizzle } from "sagamesh/drizzle";
import { poolOptions } from "sagamesh/pg";
import { z } from "zod";

const items = pgTable("item", { name: text().primaryKey() });
const Ordered = event("ordered", z.object({ name: z.string() }), { key: "name" });

export const service = sagamesh.service("shop", { db: (url) => drizzle(connect({ connection: poolOptions(url) })) });

service.operation("POST /orders", Ordered.schema, { publishes: [Ordered] }, async (tx, order) => {
  await tx.db.insert(items).values(order);
  tx.publish(Ordered, order);
});

if (sagamesh.isMain(import.meta)) await service.main();
