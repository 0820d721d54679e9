// Starts a throwaway PostgreSQL for a test.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";

/** Runs `meshctl dev database`, which migrates the service's database, and stops when this process closes its input or ends. */
export async function startDatabase(
  service: string,
  project?: string,
): Promise<{ url: string; stop(): Promise<void> }> {
  const program = process.env.MESHCTL || "meshctl";
  const child = spawn(program, ["dev", "database", service], { cwd: project });
  let errors = "";
  child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString()));
  child.on("error", (error) => (errors += `${error.message}: put meshctl on the PATH, or its path into MESHCTL`));
  const closed = new Promise((resolve) => child.on("close", resolve));
  const stop = async () => {
    child.stdin.end();
    await closed;
  };
  const first = new Promise<string>((resolve) => createInterface(child.stdout).once("line", resolve));
  const line = await Promise.race([first, closed.then(() => undefined)]);
  if (line === undefined) throw new Error(`\`meshctl dev database ${service}\` failed: ${errors.trim()}`);
  return { url: (JSON.parse(line) as { url: string }).url, stop };
}
