"""Alembic's command line, whose `upgrade` also succeeds on a database that a later build has migrated.

Alembic fails at a revision that it does not know, so an older build could not start after a rollback. Here each
upgrade lists the applied revisions in a comment on the version table, and an older build finds its own among them.

The chart `service` runs this file's text in any image, so it imports nothing from its package.
"""

from __future__ import annotations

import sys
from argparse import Namespace
from collections.abc import Callable
from functools import partial
from importlib import import_module

from alembic import command
from alembic.config import CommandLine, Config
from alembic.runtime.environment import EnvironmentContext
from alembic.runtime.migration import MigrationContext, MigrationStep
from alembic.script import ScriptDirectory
from sqlalchemy import text
from sqlalchemy.engine import Connection
from sqlalchemy.exc import DBAPIError

__all__ = ["main"]

_APPLIED = "Applied revisions: "


def main() -> None:
    """Takes the arguments of `alembic`. For Flask-Migrate, it takes `flask` and the arguments of that program."""
    if sys.argv[1:2] == ["flask"]:
        _run_flask(sys.argv[2:])
    else:
        _CommandLine(prog="alembic").main()


class _CommandLine(CommandLine):
    def run_cmd(self, config: Config, options: Namespace) -> None:
        run = partial(super().run_cmd, config, options)
        if options.cmd[0] is command.upgrade and not options.sql:
            _upgrade(config, options.revision, run)
        else:
            run()


def _run_flask(arguments: list[str]) -> None:
    """Flask-Migrate makes its configuration from the application, and then calls `command.upgrade`."""
    original = command.upgrade

    def upgrade(config: Config, revision: str, sql: bool = False, tag: str | None = None) -> None:
        run = partial(original, config, revision, sql=sql, tag=tag)
        if sql:
            run()
        else:
            _upgrade(config, revision, run)

    command.upgrade = upgrade
    import_module("flask.cli").cli.main(arguments, prog_name="flask")


def _upgrade(config: Config, target: str, run: Callable[[], None]) -> None:
    if _is_past(config, target):
        print("A later build has migrated the database, which has every revision of this one.")
        return
    run()
    _for_each_database(config, _list_applied)


def _is_past(config: Config, target: str) -> bool:
    """Whether the database is at an unknown revision, and has passed through the target."""
    unknown: set[str] = set()
    listed: list[list[str]] = []

    def examine(scripts: ScriptDirectory, heads: tuple[str, ...], db: Connection, table: str) -> None:
        unknown.update(set(heads) - {script.revision for script in scripts.walk_revisions()})
        listed.append(_comment(db, table).removeprefix(_APPLIED).split())

    _for_each_database(config, examine)
    if not unknown:
        return False
    wanted = ScriptDirectory.from_config(config).get_revisions(target)
    return all(script is None or script.revision in applied for script in wanted for applied in listed)


def _list_applied(scripts: ScriptDirectory, heads: tuple[str, ...], db: Connection, table: str) -> None:
    applied = {script.revision for head in heads for script in scripts.iterate_revisions(head, "base")}
    before, after = _comment(db, table), _APPLIED + " ".join(sorted(applied))
    if not applied or before == after:
        return
    try:
        with db.begin_nested():
            quoting = text("select format('comment on table %s is %L', cast(:table as text), cast(:after as text))")
            statement = db.execute(quoting, {"table": table, "after": after}).scalar_one()
            db.execute(text(statement.replace(":", "\\:")))
    except DBAPIError as error:
        print(f"warning: this build may not start after a later migration: {error.orig}", file=sys.stderr)


def _comment(db: Connection, table: str) -> str:
    query = text("select obj_description(to_regclass(cast(:table as text)), 'pg_class')")
    return db.execute(query, {"table": table}).scalar() or ""


def _for_each_database(
    config: Config, work: Callable[[ScriptDirectory, tuple[str, ...], Connection, str], None]
) -> None:
    """Runs the project's `env.py`, which knows how to connect, with `work` in place of the migrations."""
    scripts = ScriptDirectory.from_config(config)

    def steps(heads: tuple[str, ...], context: MigrationContext) -> list[MigrationStep]:
        if (db := context.connection) is not None and db.dialect.name == "postgresql":
            names = context.opts.get("version_table_schema"), context.opts.get("version_table", "alembic_version")
            work(scripts, heads, db, ".".join(db.dialect.identifier_preparer.quote(name) for name in names if name))
            # In this mode Alembic commits only after a step. The driver's commit leaves an enclosing block usable.
            if context.opts.get("transaction_per_migration"):
                db.connection.commit()
        return []

    with EnvironmentContext(config, scripts, fn=steps, dont_mutate=True):
        scripts.run_env()


if __name__ == "__main__":
    main()
