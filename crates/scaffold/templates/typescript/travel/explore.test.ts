import { test } from "node:test";
import { explore } from "sagamesh/testing";

// Runs the demo requests of mesh.toml on all services, in every interleaving of their steps.
await test("every interleaving of a trip ends well", async () => {
  // Where a sandbox cannot have a network of its own, the test runs without one, because it cannot ask.
  await explore(["--network", "prefer-isolated"]);
});
