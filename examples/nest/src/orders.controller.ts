import { BadRequestException, Body, Controller, Param, Put } from "@nestjs/common";
import { DataSource } from "typeorm";

import { Order } from "./entities";
import { checkout, OrderPlaced } from "./mesh"; // +

@Controller("orders")
export class OrdersController {
  constructor(private readonly source: DataSource) {}

  @Put(":id")
  async place(@Param("id") id: string, @Body("item") item: unknown): Promise<void> {
    if (typeof item !== "string") throw new BadRequestException("the order needs an item");
    await this.source.transaction(async (manager) => {
      await manager.insert(Order, { id, item });
      await checkout.within(manager, (tx) => tx.publish(OrderPlaced, { id, item })); // +
    });
  }
}
