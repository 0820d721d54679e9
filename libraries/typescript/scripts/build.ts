// Writes the package to publish into dist/: JavaScript and declarations. The package in this folder exports the source instead, so
// that a checkout needs no build.

import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL("..", import.meta.url)));
rmSync("dist", { recursive: true, force: true });
execFileSync(process.execPath, ["node_modules/typescript/bin/tsc", "-p", "tsconfig.build.json"], { stdio: "inherit" });

const source = readFileSync("package.json", "utf8").replace(/"\.\/src\/(.*)\.ts"/g, '"./$1.js"');
const {
  scripts: _scripts,
  files: _files,
  devDependencies: _tools,
  ...manifest
} = JSON.parse(source) as Record<string, unknown>;
writeFileSync("dist/package.json", `${JSON.stringify(manifest, null, 2)}\n`);
copyFileSync("README.md", "dist/README.md");
if (existsSync("../../LICENSE")) copyFileSync("../../LICENSE", "dist/LICENSE");
