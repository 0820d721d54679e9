import { event } from "sagamesh";
import { z } from "zod";

const order = z.object({ order_id: z.uuid() });
const product = order.extend({ sku: z.string(), quantity: z.int() });

export const OrderPlaced = event("orders.order_placed", product.extend({ customer_id: z.guid(), total: z.int() }), {
  key: "order_id",
  description: "A customer has ordered one product.",
  entry: true,
});

export const OrderPaid = event("payments.order_paid", product, {
  key: "order_id",
  description: "The customer's account was charged.",
});

export const StockReserved = event("inventory.stock_reserved", order, {
  key: "order_id",
  description: "The product was reserved.",
  end: true,
});
