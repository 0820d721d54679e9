# What the teams of docs/guides/teams.md do in their editors, before the command in $1. It runs in the folder that holds their
# repositories. The test has the libraries' dependencies already, so no project installs any.
set -eu
here=$(dirname "$0")

use_installed_python() {
    : > build.sh
    mkdir -p .venv/bin
    python3 -m zipfile -e vendor/sagamesh-*.whl .venv/library
    python=$(python3 -c 'import sys; print(sys.executable)')
    printf '#!/bin/sh\nPYTHONPATH=".venv/library:$PYTHONPATH" exec "%s" "$@"\n' "$python" > .venv/bin/python
    chmod +x .venv/bin/python
}

# Each of the two teams consumes the other's events, so shop declares its events before it has any handler.
deploy_shop_and_bank() {
    meshctl init shop --language python --service shop --no-sync
    meshctl init bank --language typescript --service bank --no-sync

    cd shop
    use_installed_python
    cp "$here/events.py" .
    echo 'create table if not exists orders (id uuid primary key, euros int not null);' > services/shop.sql
    cat >> mesh.toml <<'END'

[[demo.requests]]
title = "An order is placed"
service = "shop"
path = "/orders"
body = { euros = 5 }

[[demo.requests]]
title = "It is listed"
service = "shop"
path = "/listings"
body = {}
END
    meshctl sync

    cd ../bank
    : > build.sh
    mkdir -p node_modules/sagamesh
    tar -xzf vendor/sagamesh-*.tgz --strip-components=1 -C node_modules/sagamesh
    meshctl contracts pull ../shop --no-sync
    meshctl new subscriber charge --service bank --on shop.placed --no-sync
    meshctl new subscriber refund --service bank --on shop.charge_unneeded --no-sync
    cp "$here/bank.ts" .
    meshctl sync
    git init --quiet
    git add .

    cd ../shop
    meshctl new subscriber draft --service shop --on bank.charged --from ../bank --no-sync
    cp "$here/shop.py" services/
    meshctl sync
    meshctl streams apply --nats-creds ../operator.nk
    meshctl streams apply --nats-creds ../operator.nk --project ../bank
}

case "$1" in
    '~$ meshctl init'*) deploy_shop_and_bank ;;
    'reports$ meshctl contracts pull')
        # The first time, this finishes what `init` has left out.
        cd reports
        if [ ! -d .venv ]; then
            use_installed_python
            meshctl sync
        fi
        ;;
    'reports$ meshctl new subscriber import-order'*) cp reports/services/reports.py before_the_import.py ;;
    'reports$ meshctl sync') cp before_the_import.py reports/services/reports.py ;;
    'shop$ meshctl sync')
        sed -i '/^class Listed/,$d' shop/events.py
        sed -i '/^class Page/,/return Page/d' shop/services/shop.py
        ;;
esac
