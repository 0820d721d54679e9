// Prints a module that imports each value and each type from each entry point of the package in this folder.

import { readFileSync } from "node:fs";

/** Types do not exist at run time, so the names come from the source. */
function declared(source: string): string[] {
  if (/^export \*/m.test(source)) throw new Error("an entry point has `export *`: list its names instead");
  const statements = source.matchAll(/^export (?:(?:type )?\{([^}]*)\}|(?:type|interface) (\w+))/gm);
  return [...statements].flatMap(([, list, name]) => (list ?? name ?? "").match(/\w+(?=\s*(?:,|$))/g) ?? []);
}

const manifest = JSON.parse(readFileSync("package.json", "utf8")) as { name: string; exports: Record<string, string> };
for (const [index, [entry, file]] of Object.entries(manifest.exports).entries()) {
  const values = Object.keys((await import(file)) as object);
  const types = declared(readFileSync(file, "utf8")).filter((name) => !values.includes(name));
  for (const name of [...values, ...types]) {
    const kind = values.includes(name) ? "" : "type ";
    console.log(`import ${kind}{ ${name} as ${name}${index} } from "${manifest.name}${entry.slice(1)}";`);
  }
}
