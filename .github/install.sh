#!/bin/sh
# Installs this machine's meshctl into the current folder from a release's files, without a registry.
# It is a script because the release's workflow also runs it where there is no Rust. Usage: install.sh npm|pypi FOLDER
set -eu
case $1 in
npm)
    platform=$(node -p 'process.platform + "-" + process.arch')
    npm install --offline --no-audit --no-fund --prefix . "$2"/sagamesh-meshctl-[0-9]*.tgz "$2/sagamesh-meshctl-$platform"-*.tgz
    ;;
pypi)
    python3 -m venv tools
    tools/bin/pip install --quiet --disable-pip-version-check --no-index --find-links "$2" sagamesh-meshctl
    ;;
*)
    echo "install.sh: the first argument is \`$1\`; write npm or pypi" >&2
    exit 2
    ;;
esac
