# Installs the dependencies, and generates a model for each event.
set -eu
[ -x .venv/bin/pip ] || python3 -m venv .venv
.venv/bin/pip install --quiet --disable-pip-version-check -r requirements.txt -r requirements-dev.txt
.venv/bin/datamodel-codegen
