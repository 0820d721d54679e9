// Checks the version of an ORM or a framework when its adapter is used.
//
// These ranges are not in package.json, because npm enforces an optional peer's range even if no adapter needs it.

import { readFileSync } from "node:fs";
import { findPackageJSON } from "node:module";
import { getCallSites } from "node:util";

/** `cargo xtask oldest` tests the lower bounds. */
const SUPPORTED = {
  "@nestjs/common": ">=11.1.6 <13.0.0",
  "@nestjs/core": ">=11.1.6 <13.0.0",
  "@prisma/adapter-pg": ">=6.0.0 <7.12.0",
  "@prisma/client": ">=6.0.0 <7.12.0",
  "@prisma/orm-postgres": ">=8.1.0 <8.2.0",
  "drizzle-orm": ">=0.36.0 <1.1.0",
  "fastify": ">=5.0.0 <6.0.0",
  "typeorm": ">=0.3.20 <1.2.0",
} as const;

const { compare } = new Intl.Collator("en", { numeric: true });

/** Refuses a version below the supported range, and warns of one above it. A prerelease counts as its release. */
export function checkVersions(...names: (keyof typeof SUPPORTED)[]): void {
  for (const name of names) {
    const version = installedVersion(name);
    if (!version) continue;
    const [lowest = "", limit = ""] = SUPPORTED[name].match(/[\d.]+/g) ?? [];
    if (compare(version, lowest) < 0) {
      throw new Error(`this adapter of sagamesh needs ${name} ${lowest} or newer, but ${version} is installed`);
    }
    if (compare(version, limit) >= 0) {
      process.emitWarning(`sagamesh is tested with ${name} before ${limit}, but ${version} is installed`);
    }
  }
}

/** It is undefined if the package has no manifest on the disk, as in a bundle. */
function installedVersion(name: string): string | undefined {
  try {
    // The build for CommonJS has no `import.meta`.
    const manifest = findPackageJSON(name, getCallSites(1)[0]?.scriptName);
    return manifest && (JSON.parse(readFileSync(manifest, "utf8")) as { version: string }).version;
  } catch {
    return undefined;
  }
}
