import { Module } from "@nestjs/common";
import { TypeOrmModule } from "@nestjs/typeorm";
import { MeshModule } from "sagamesh/nest"; // +

import { settings } from "./data-source";
import { Movement, Order, Stock } from "./entities";
import { service } from "./mesh"; // +
import { OrdersController } from "./orders.controller";
import { MovementLog, Warehouse } from "./warehouse";

@Module({
  imports: [
    TypeOrmModule.forRoot({ ...settings, autoLoadEntities: true }),
    TypeOrmModule.forFeature([Movement, Order, Stock]),
    MeshModule.forRoot(service), // +
  ],
  controllers: [OrdersController],
  providers: [MovementLog, Warehouse],
})
export class AppModule {}
