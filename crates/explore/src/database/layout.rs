//! Reads which columns of a service's own tables identify a row, and which hold nothing that interleavings must agree on.

use sandbox::rows::Row;
use sqlx::PgConnection;

/// A column is numbered if a sequence fills it, or if it refers to such a column. Its values follow from the order of the inserts.
const LAYOUTS: &str = r"
    with numbered as (
        select attrelid, attnum from pg_attribute left join pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
        where attidentity <> '' or pg_get_expr(adbin, adrelid) like 'nextval(%'
    ), referring as (
        select conrelid, own from pg_constraint, unnest(conkey, confkey) as pair (own, other)
        where contype = 'f' and (confrelid, other) in (select * from numbered)
    ), columns as (
        select c.oid, attname::text, typcategory, atttypid,
               exists (select from pg_index where indrelid = c.oid and indisprimary and attnum = any (indkey)) as is_key,
               (c.oid, attnum) in (select * from numbered union all select * from referring) as is_numbered
        from pg_class c
        join pg_namespace n on n.oid = relnamespace
        join pg_attribute on attrelid = c.oid and attnum > 0 and not attisdropped
        join pg_type t on t.oid = atttypid
        where relkind in ('r', 'p') and not relispartition and relname <> '_sqlx_migrations'
          and nspname not in ('mesh', 'information_schema') and nspname not like 'pg\_%'
    )
    select oid::regclass::text as name,
           array_agg(attname) as columns,
           coalesce(array_agg(attname) filter (where is_key), '{}') as key,
           coalesce(array_agg(attname) filter (where atttypid = any ('{time, timetz, interval, tsrange, tstzrange}'::regtype[])), '{}') as times,
           coalesce(array_agg(attname) filter (where is_numbered or is_key and typcategory = 'N'), '{}') as numbered
    from columns group by oid order by name";

#[derive(Debug, Clone, Default, sqlx::FromRow)]
pub(crate) struct Layout {
    /// As SQL writes it, with quotes where they are needed.
    pub(crate) name: String,
    pub(crate) columns: Vec<String>,
    /// The columns of the primary key.
    pub(crate) key: Vec<String>,
    /// The times of day, durations and ranges, whose text does not show whether they come from the clock.
    pub(crate) times: Vec<String>,
    /// Ids from a sequence, and numbers in the primary key, such as the position in a ledger.
    pub(crate) numbered: Vec<String>,
}

impl Layout {
    pub(crate) async fn read_all(connection: &mut PgConnection) -> sqlx::Result<Vec<Self>> {
        sqlx::query_as(LAYOUTS).fetch_all(connection).await
    }

    /// Its name in reports and waivers.
    pub(crate) fn plain_name(&self) -> String {
        self.name.replace('"', "")
    }

    /// The primary key of a row, as `sku = "mug"`. None if the table has no primary key.
    pub(crate) fn key_of(&self, row: &Row) -> Option<String> {
        let parts =
            self.key.iter().map(|column| format!("{column} = {}", row.get(column).map_or("null", String::as_str)));
        (!self.key.is_empty()).then(|| Vec::from_iter(parts).join(", "))
    }
}
