// An ordinary route that holds a seat at a desk, with its own authentication, body parser and transaction.

import express from "express";

import { caller, type Service } from "../../src/index.ts";
import { recordRequests } from "../../src/mounts/express.ts";
import { SeatHeld } from "./events.ts";
import type { Rows } from "./service.ts";

export function desks<Db>(service: Service<Db>, { add, find }: Rows<Db>): express.Router {
  const router = express.Router();
  if (process.env.PROBE_ROUTES !== "1") return router;
  const publisher = service.publisher("hold-at-desk", [SeatHeld], { recorded: true, personal: ["guest"] });
  service.capture("probe_row", { keys: { key: "desk" } });

  const authenticate: express.RequestHandler = (request, response, next) => {
    const sender = caller();
    if (!sender.isRerun) sender.id = request.headers.authorization === "Bearer hunter2" ? "clerk" : undefined;
    return sender.id === "clerk" ? next() : response.sendStatus(401);
  };
  const hold: express.RequestHandler<{ desk: string }> = async ({ params, body }, response) => {
    const isOpen = await service.registry.database().transaction(async (db) => {
      if ((await find(db, "desk", params.desk)) === undefined) return false;
      await add(db, "hold", body.id, body.guest);
      await publisher.within(db, (tx) => tx.publish(SeatHeld, { id: body.id }));
      return true;
    }, 30_000);
    response.sendStatus(isOpen ? 202 : 404);
  };
  return router.post("/desks/:desk/holds", recordRequests(), authenticate, express.json(), hold);
}
