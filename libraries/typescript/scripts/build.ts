// Writes the package to publish into dist/: JavaScript and declarations. The package in this folder exports the source instead, so
// that a checkout needs no build.

import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const AS_COMMONJS = "--module commonjs --moduleResolution bundler --verbatimModuleSyntax false --outDir dist/cjs";

function compile(...flags: string[]): void {
  const tsc = ["node_modules/typescript/bin/tsc", "-p", "tsconfig.build.json"];
  execFileSync(process.execPath, [...tsc, ...flags], { stdio: "inherit" });
}

function write(file: string, json: object): void {
  writeFileSync(file, `${JSON.stringify(json, null, 2)}\n`);
}

/** Replaces the manifest's paths of sources. */
function built(key: string, value: unknown): unknown {
  const path = typeof value === "string" && /^\.\/src\/(.*)\.ts$/.exec(value)?.[1];
  if (!path) return value;
  // `types` and `typesVersions` serve a project in CommonJS whose compiler does not read `exports`.
  if (!key.startsWith(".")) return `./cjs/${path}.d.ts`;
  // Node and bundlers take the ES module for `require` too, so that a program has one copy of each class. The copy in
  // CommonJS is for loaders that cannot, such as Jest's.
  const module = `./${path}.js`;
  return { "module-sync": module, module, require: `./cjs/${path}.js`, default: module };
}

process.chdir(fileURLToPath(new URL("..", import.meta.url)));
rmSync("dist", { recursive: true, force: true });
compile();
// The first run has checked the types.
compile(...AS_COMMONJS.split(" "), "--noCheck");
write("dist/cjs/package.json", { type: "commonjs" });

const {
  scripts: _scripts,
  files: _files,
  devDependencies: _tools,
  ...manifest
} = JSON.parse(readFileSync("package.json", "utf8"), built) as Record<string, unknown>;
write("dist/package.json", manifest);
copyFileSync("README.md", "dist/README.md");
if (existsSync("../../LICENSE")) copyFileSync("../../LICENSE", "dist/LICENSE");
