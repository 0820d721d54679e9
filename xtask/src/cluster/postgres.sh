#!/bin/sh
# The entry point of the PostgreSQL image, with the part of the official image's interface that the chart uses.
set -eu
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  initdb --username postgres --locale C --encoding UTF8 --auth trust
  echo "host all all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}" >> "$PGDATA/pg_hba.conf"
  pg_ctl --wait --options "-c listen_addresses=''" start
  for file in /docker-entrypoint-initdb.d/*.sql; do
    psql --username postgres --set ON_ERROR_STOP=1 --file "$file"
  done
  pg_ctl --wait --mode fast stop
fi
exec postgres -c 'listen_addresses=*' "$@"
