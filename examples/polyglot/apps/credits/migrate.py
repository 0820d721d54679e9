"""Applies schema.sql, which must be safe to repeat. Any migration tool can take this file's place."""

import os
from pathlib import Path

import psycopg

with psycopg.connect(os.environ.get("MESH_MIGRATION_DATABASE_URL") or os.environ["MESH_DATABASE_URL"]) as tx:
    # Replicas start together.
    tx.execute("select pg_advisory_xact_lock(hashtext('schema.sql'))")
    tx.execute(Path("schema.sql").read_bytes())
