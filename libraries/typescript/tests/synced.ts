// Runs `meshctl` on a project with one service, whose description is given.

import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import type { TestContext } from "node:test";

const MANIFEST = `[project]
name = "shop"
[services.shop]
command = ["none"]
describe = ["sh", "-c", "cp description.json $MESH_DESCRIPTION"]
subscribers = "subscribers.toml"
`;

export function projectOf(t: TestContext, description: unknown) {
  const root = mkdtempSync(join(tmpdir(), "sagamesh-"));
  t.after(() => rmSync(root, { recursive: true }));
  const write = (file: string, text: string) => {
    mkdirSync(dirname(join(root, file)), { recursive: true });
    writeFileSync(join(root, file), text);
  };
  write("mesh.toml", MANIFEST);
  write("description.json", JSON.stringify(description));
  return {
    root,
    write,
    read: (file: string) => readFileSync(join(root, file), "utf8"),
    meshctl: (line: string) =>
      spawnSync(process.env.MESHCTL ?? "meshctl", line.split(" "), { cwd: root, encoding: "utf8" }),
  };
}
