// The database's settings, and its migrations for TypeORM's command line.

import { DataSource, type MigrationInterface, type QueryRunner } from "typeorm";

export const settings = {
  type: "postgres",
  url: process.env.MESH_DATABASE_URL, // +
} as const;

class Tables1767225600000 implements MigrationInterface {
  async up(runner: QueryRunner): Promise<void> {
    await runner.query(`
      create table orders (id text primary key, item text not null, status text not null default 'placed');
      create table stock (item text primary key, free integer not null);
      create table movement (id serial primary key, item text not null);
      insert into stock values ('pen', 3)`);
  }

  async down(runner: QueryRunner): Promise<void> {
    await runner.query("drop table orders, stock, movement");
  }
}

export default new DataSource({
  ...settings,
  url: process.env.MESH_MIGRATION_DATABASE_URL || settings.url, // +
  migrations: [Tables1767225600000],
});
