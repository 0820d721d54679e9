# Installs the dependencies into .venv. `meshctl` runs it often, so it does nothing while they are unchanged.
set -eu
cmp -s requirements.txt .venv/installed.txt && exit
[ -x .venv/bin/pip ] || python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check -r requirements.txt
cp requirements.txt .venv/installed.txt
