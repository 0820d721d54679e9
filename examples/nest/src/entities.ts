import { Column, Entity, PrimaryColumn, PrimaryGeneratedColumn } from "typeorm";

@Entity("orders")
export class Order {
  @PrimaryColumn() id!: string;
  @Column() item!: string;
  @Column({ default: "placed" }) status!: string;
}

@Entity()
export class Stock {
  @PrimaryColumn() item!: string;
  @Column() free!: number;
}

@Entity()
export class Movement {
  @PrimaryGeneratedColumn() id!: number;
  @Column() item!: string;
}
