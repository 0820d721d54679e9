#!/bin/sh
# Installs this machine's meshctl from the wheel, the npm package and the archive of a release, and runs a new project's demo with each.
# It needs no Rust. Usage: demo.sh FOLDER PLATFORM, where the platform is as in the archive's name.
set -eu
release=$(cd "$1" && pwd)
work=$(mktemp -d)
# Under root, PostgreSQL runs as another account.
chmod 755 "$work"
cd "$work"

demo() {
    "$1" init "$3" --language "$2"
    (cd "$3" && "$1" demo)
}

python3 -m venv tools
tools/bin/pip install --no-index --find-links "$release" sagamesh-meshctl
demo "$work/tools/bin/meshctl" python wheel

platform=$(node -p 'process.platform + "-" + process.arch')
npm install --offline --prefix . "$release"/sagamesh-meshctl-[0-9]*.tgz "$release/sagamesh-meshctl-$platform"-*.tgz
demo "$work/node_modules/.bin/meshctl" typescript package

mkdir unpacked
tar -xzf "$release"/sagamesh-*-"$2".tar.gz --strip-components=1 -C unpacked
demo "$work/unpacked/bin/meshctl" python archive
