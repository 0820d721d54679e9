#!/bin/sh
# Installs this machine's meshctl from the wheel, the npm package and the archive of a release, and runs a new project's demo with each.
# It needs no Rust. Usage: demo.sh FOLDER PLATFORM, where the platform is as in the archive's name.
set -eu
release=$(cd "$1" && pwd)
install=$(cd "$(dirname "$0")" && pwd)/install.sh
work=$(mktemp -d)
# Under root, PostgreSQL runs as another account.
chmod 755 "$work"
cd "$work"

demo() {
    "$1" init "$3" --language "$2"
    (cd "$3" && "$1" demo)
}

sh "$install" pypi "$release"
demo "$work/tools/bin/meshctl" python wheel

sh "$install" npm "$release"
demo "$work/node_modules/.bin/meshctl" typescript package

mkdir unpacked
tar -xzf "$release"/sagamesh-*-"$2".tar.gz --strip-components=1 -C unpacked
demo "$work/unpacked/bin/meshctl" python archive
