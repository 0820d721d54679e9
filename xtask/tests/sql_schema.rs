//! Compares `docs/schema.sql` with the schema `mesh` of a migrated database, and rewrites it when `BLESS` is set (`cargo xtask
//! schemas`).
//!
//! The file must be the same on every version of PostgreSQL, which the output of `pg_dump` is not. So it is assembled from the
//! catalogue. Views are stored parsed, and each version prints them differently, so their text is taken from the migrations.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use sagamesh_testkit::{Postgres, PostgresOptions};
use sqlx::migrate::Migrator;
use sqlx::{Connection, PgConnection};

const FILE: &str = "docs/schema.sql";
const MIGRATIONS: &str = "migrations/mesh";

const HEAD: &str = "\
-- The types, tables and views of the schema `mesh` after all migrations. Its routines are in migrations/routines.
-- `cargo xtask schemas` generates this file.
-- It is for reading, not for running: it leaves out partitions, privileges, storage settings and initial rows.";

const TYPES: &str = r"
select case t.typtype
    when 'd' then format('create domain %s as %s;', t.oid::regtype, format_type(t.typbasetype, t.typtypmod))
    else format('create type %s as (%s);', t.oid::regtype, (
        select string_agg(format('%s %s', a.attname, format_type(a.atttypid, a.atttypmod)), ', ' order by a.attnum)
        from pg_attribute a where a.attrelid = t.typrelid and not a.attisdropped))
    end
from pg_type t left join pg_class c on c.oid = t.typrelid
where t.typnamespace = 'mesh'::regnamespace and (t.typtype = 'd' or c.relkind = 'c')
order by t.typname";

/// PostgreSQL 18 also lists `not null` among the constraints, so the kinds of constraints are named.
const TABLES: &str = r"
select concat(
    '-- ' || obj_description(c.oid, 'pg_class') || E'\n',
    format(E'create table %s (\n', c.oid::regclass),
    (select string_agg(concat(
                '    -- ' || col_description(c.oid, a.attnum) || E'\n',
                '    ', a.attname, ' ', format_type(a.atttypid, a.atttypmod),
                case when a.attnotnull then ' not null' end,
                case when a.attidentity = 'a' then ' generated always as identity' end,
                ' default ' || pg_get_expr(d.adbin, d.adrelid)), E',\n' order by a.attnum)
     from pg_attribute a left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
     where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped),
    (select string_agg(format(E',\n    constraint %s %s', k.conname, pg_get_constraintdef(k.oid)), '' order by k.conname)
     from pg_constraint k where k.conrelid = c.oid and k.conparentid = 0 and k.contype in ('c', 'f', 'p', 'u', 'x')),
    E'\n)', ' partition by ' || pg_get_partkeydef(c.oid), ';',
    (select string_agg(E'\n' || pg_get_indexdef(x.oid) || ';', '' order by x.relname)
     from pg_index i join pg_class x on x.oid = i.indexrelid
     where i.indrelid = c.oid and not exists (select from pg_constraint k where k.conindid = x.oid and k.conrelid = c.oid)),
    (select string_agg(E'\n' || pg_get_triggerdef(g.oid) || ';', '' order by g.tgname)
     from pg_trigger g where g.tgrelid = c.oid and not g.tgisinternal))
from pg_class c
where c.relnamespace = 'mesh'::regnamespace and c.relkind in ('r', 'p') and not c.relispartition
    and c.relname <> '_sqlx_migrations'
order by c.relname";

const VIEWS: &str =
    "select relname::text from pg_class where relnamespace = 'mesh'::regnamespace and relkind = 'v' order by relname";

#[tokio::test]
async fn the_schema_file_matches_the_migrations() -> anyhow::Result<()> {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await?;
    postgres.execute("create database dumped").await?;
    let mut connection = PgConnection::connect(&postgres.url("dumped")).await?;
    let mut migrator = Migrator::new(root().join(MIGRATIONS).as_path()).await?;
    migrator.create_schema("mesh");
    migrator.dangerous_set_table_name("mesh._sqlx_migrations");
    migrator.run(&mut connection).await?;

    let dumped = dump(&mut connection).await?;
    let path = root().join(FILE);
    if std::env::var_os("BLESS").is_some() {
        fs::write(&path, &dumped)?;
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let difference = committed.lines().zip(dumped.lines()).find(|(old, new)| old != new);
    assert!(committed == dumped, "{FILE} is not as generated: run `cargo xtask schemas`\n{difference:#?}");
    Ok(())
}

async fn dump(connection: &mut PgConnection) -> anyhow::Result<String> {
    let migrations = migrations()?;
    let mut parts = vec![HEAD.to_owned()];
    for query in [TYPES, TABLES] {
        let statements: Vec<String> = sqlx::query_scalar(query).fetch_all(&mut *connection).await?;
        parts.extend(statements);
    }
    let views: Vec<String> = sqlx::query_scalar(VIEWS).fetch_all(&mut *connection).await?;
    for name in views {
        parts.push(as_written(&migrations, &format!("view mesh.{name} "))?);
    }
    Ok(format!("{}\n", parts.join("\n\n")))
}

/// The last statement that creates `object`.
fn as_written(migrations: &str, object: &str) -> anyhow::Result<String> {
    let mut statements = migrations.rsplit("\ncreate ").filter_map(|rest| Some(rest.split_once(";\n")?.0));
    let found = statements.find(|statement| statement.trim_start_matches("or replace ").starts_with(object));
    Ok(format!("create {};", found.with_context(|| format!("no migration creates {object}"))?))
}

/// The text of all migrations, in their order.
fn migrations() -> anyhow::Result<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root().join(MIGRATIONS))? {
        files.push(entry?.path());
    }
    files.sort();
    let texts: Vec<String> = files.iter().map(fs::read_to_string).collect::<Result<_, _>>()?;
    Ok(texts.join("\n"))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}
