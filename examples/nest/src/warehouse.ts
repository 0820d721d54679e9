// Code that knows nothing of Sagamesh. In a handler with `joinPool`, all of it writes in that handler's transaction.

import { Injectable } from "@nestjs/common";
import { InjectRepository } from "@nestjs/typeorm";
import { DataSource, Repository, type EntitySubscriberInterface, type UpdateEvent } from "typeorm";

import { Movement, Order, Stock } from "./entities";

@Injectable()
export class Warehouse {
  constructor(
    @InjectRepository(Stock) private readonly stock: Repository<Stock>,
    @InjectRepository(Order) private readonly orders: Repository<Order>,
  ) {}

  /** Returns whether the item was in stock. */
  async fulfil(id: string, item: string): Promise<boolean> {
    const isFree = await this.stock.manager.transaction(async (manager) => {
      const stock = await manager.findOne(Stock, { where: { item }, lock: { mode: "pessimistic_write" } });
      if (!stock?.free) return false;
      stock.free--;
      await manager.save(stock);
      return true;
    });
    await this.orders.update(id, { status: isFree ? "shipped" : "refused" });
    return isFree;
  }
}

@Injectable()
export class MovementLog implements EntitySubscriberInterface<Stock> {
  constructor(source: DataSource) {
    source.subscribers.push(this);
  }

  listenTo(): typeof Stock {
    return Stock;
  }

  async afterUpdate({ manager, databaseEntity }: UpdateEvent<Stock>): Promise<void> {
    await manager.insert(Movement, { item: databaseEntity.item });
  }
}
