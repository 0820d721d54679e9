import * as sagamesh from "sagamesh";
import { event } from "sagamesh";
import { inject } from "sagamesh/nest";
import { typeorm } from "sagamesh/typeorm";
import { DataSource } from "typeorm";
import { z } from "zod";

import { Warehouse } from "./warehouse";

const order = z.object({ id: z.string(), item: z.string() });
export const OrderPlaced = event("order_placed", order, { key: "id", entry: true });
const OrderShipped = event("order_shipped", order, { key: "id", end: true });
const OrderRefused = event("order_refused", order, { key: "id", end: true });

export const service = sagamesh.service("shop", { db: () => typeorm(inject(DataSource)) });
export const checkout = service.publisher("checkout", [OrderPlaced]);

const options = { publishes: [OrderShipped, OrderRefused], joinPool: true };
service.subscriber("fulfil", OrderPlaced, options, async (tx, { id, item }) => {
  const isShipped = await inject(Warehouse).fulfil(id, item);
  tx.publish(isShipped ? OrderShipped : OrderRefused, { id, item });
});
