#!/bin/sh
# Runs the meshctl of this platform's package. Node.js only finds it: after `exec`, signals and the exit code are the program's own.
program=$(node --input-type=commonjs --eval '
  const name = `sagamesh-meshctl-${process.platform}-${process.arch}`;
  const here = require("node:module").createRequire(require("node:fs").realpathSync(process.argv[1]));
  try {
    console.log(here.resolve(`${name}/bin/meshctl`));
  } catch {
    console.error(`meshctl: ${name} is not installed. Install without --omit=optional, or use Cargo if this platform has no package.`);
    process.exitCode = 3;
  }' -- "$0") || exit
exec "$program" "$@"
