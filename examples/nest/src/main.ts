import { NestFactory } from "@nestjs/core";
import { start } from "sagamesh/nest"; // +

import { AppModule } from "./app.module";
import { service } from "./mesh"; // +

async function create() {
  const app = await NestFactory.create(AppModule);
  return app.setGlobalPrefix("api").enableShutdownHooks();
}

void start(service, create); // +
