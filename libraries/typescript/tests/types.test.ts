import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

await test("the compiler refuses each mistake, and nothing else", () => {
  const cwd = fileURLToPath(new URL("..", import.meta.url));
  const options = ["node_modules/typescript/bin/tsc", "--project", "tests/mistakes", "--pretty", "false"];
  const { stdout } = spawnSync(process.execPath, options, { cwd, encoding: "utf8" });
  const errors = new Map(stdout.split(/\n(?=\S)/).map((error) => [Number(/\((\d+),/.exec(error)?.[1]), error]));
  const lines = readFileSync(new URL("mistakes/mistakes.ts", import.meta.url), "utf8").split("\n");
  const expected = lines.flatMap((line, index) =>
    line.includes("// error: ") ? [[index + 1, line.split("// error: ")[1]] as const] : [],
  );
  assert.deepEqual(
    [...errors.keys()],
    expected.map(([number]) => number),
    stdout,
  );
  for (const [number, text = ""] of expected) assert.ok(errors.get(number)?.includes(text), errors.get(number));
});
