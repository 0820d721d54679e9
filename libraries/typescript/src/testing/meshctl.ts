// Runs `meshctl` for a test.

import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { createInterface } from "node:readline";

/** `ended` gives the exit code and the messages. */
function start(args: readonly string[], project?: string, variables: Record<string, string> = {}) {
  // Jest gives a test a copy of the environment, which a child gets only if it is passed.
  const child = spawn(process.env.MESHCTL || "meshctl", args, { cwd: project, env: { ...process.env, ...variables } });
  let errors = "";
  child.stderr.setEncoding("utf8").on("data", (chunk: string) => (errors += chunk));
  child.on("error", (error) => (errors += `${error.message}: put meshctl on the PATH, or its path into MESHCTL`));
  const ended = new Promise<{ code: number | null; errors: string }>((done) =>
    child.on("close", (code) => done({ code, errors: errors.trim() })),
  );
  return { child, ended };
}

/** Runs `meshctl dev database`, which migrates the service's database. It stops when its input is closed. */
export async function startDatabase(
  service: string,
  project?: string,
): Promise<{ url: string; stop(): Promise<void> }> {
  const { child, ended } = start(["dev", "database", service], project);
  const stop = async () => {
    child.stdin.end();
    await ended;
  };
  const first = new Promise<string>((done) => createInterface(child.stdout).once("line", done));
  const line = await Promise.race([first, ended]);
  if (typeof line !== "string") throw new Error(`\`meshctl dev database ${service}\` failed: ${line.errors}`);
  return { url: (JSON.parse(line) as { url: string }).url, stop };
}

/**
 * Lets your application's own tests reach routes that publish. It creates or updates the schema `mesh` in their
 * database, and sets `MESH_DATABASE_URL` to that database. The events stay in its outbox, since no sidecar runs.
 */
export async function prepareDatabase(service: string, url: string): Promise<void> {
  const variables = { MESH_DATABASE_URL: url, MESH_MIGRATION_DATABASE_URL: url };
  const { child, ended } = start(["sidecar", service, "migrate"], undefined, variables);
  let printed = "";
  child.stdout.setEncoding("utf8").on("data", (chunk: string) => (printed += chunk));
  const { code, errors } = await ended;
  if (code !== 0) throw new Error(`\`meshctl sidecar ${service} migrate\` failed:\n${printed}${errors}`);
  process.env.MESH_DATABASE_URL = url;
}

function nearestProject(folder: string): string | undefined {
  if (existsSync(join(folder, "mesh.toml"))) return folder;
  return dirname(folder) === folder ? undefined : nearestProject(dirname(folder));
}

/**
 * Runs every interleaving of some flows on all services, as `meshctl explore` does with these arguments.
 * Without a file it explores the demo requests. It returns the report, or throws it if an order fails. `project` is the
 * folder with `mesh.toml`; by default it is found from the working directory.
 */
export async function explore(args: readonly string[] = [], { project }: { project?: string } = {}): Promise<string> {
  // Left to look for the project, `meshctl` would fall back to its example, and that passes.
  const folder = resolve(project ?? ".");
  const { child, ended } = start(["explore", "--project", nearestProject(folder) ?? folder, ...args]);
  let report = "";
  child.stdout.setEncoding("utf8").on("data", (chunk: string) => (report += chunk));
  const { code, errors } = await ended;
  if (code !== 0) throw new Error(`\`meshctl explore\` failed:\n${errors}\n${report}`);
  return report;
}
