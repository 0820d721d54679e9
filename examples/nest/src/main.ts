import { NestFactory } from "@nestjs/core";
import { start } from "sagamesh/nest"; // +

import { AppModule } from "./app.module";
import { mesh } from "./mesh"; // +

async function create() {
  const app = await NestFactory.create(AppModule);
  return app.setGlobalPrefix("api").enableShutdownHooks();
}

void start(mesh, create); // +
