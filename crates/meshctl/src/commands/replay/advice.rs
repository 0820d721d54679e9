//! Names the rows that a replay lacks, and says how to supply them.

use std::collections::BTreeSet;

use capture::{Flow, Missing};
use envelope::json::Json;
use project::Service;
use project::language::Language;
use sandbox::rows::leaves;
use serde_json::Value;
use sqlx::{Connection, PgConnection};

/// A table that the capture has only as it was later.
pub(super) fn newer_table(service: &Service, table: &str) -> Missing {
    let name = &service.name;
    let (_, option) = declaration(service, table, &[]);
    let remedy = format!("replay with `--from {name}=DUMP`, or set `{option}` where {name} names that table");
    Missing::new(format!("the table {table} as {name} found it: its rows are as of the capture"), remedy)
}

/// A table that the capture does not have. Without a key, every handler would record all its rows, so that is never advised.
pub(super) fn absent_table(service: &Service, table: &str, primary_key: &[String], flow: &Flow) -> Missing {
    let name = &service.name;
    let fields = fields_of(flow);
    let keys = Vec::from_iter(primary_key.iter().filter_map(|it| Some((it.as_str(), field_for(table, it, &fields)?))));
    let mut remedy = format!("replay with `--from {name}=DUMP`");
    if !keys.is_empty() {
        remedy += &format!(", or for later captures add `{}` to {name}", declaration(service, table, &keys).0);
    }
    Missing::new(format!("the table {table}, which {name} has read"), remedy)
}

/// The names of the fields in a flow's events, but for those that hold their event's own key.
fn fields_of(flow: &Flow) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for event in &flow.events {
        let mut values = leaves(&Json::parse(&event.raw().body).unwrap_or_default());
        values.retain(|_, value| value.as_str() != Some(&event.metadata().key));
        names.extend(values.keys().flat_map(|path| path.split('/')).map(str::to_owned));
    }
    names
}

/// The field that probably holds a key column. For `id` in `shop_products`, that is `product_id` or `productId` before `id`.
fn field_for<'a>(table: &str, column: &str, fields: &'a BTreeSet<String>) -> Option<&'a str> {
    let letters = |name: &str| name.replace(|it: char| !it.is_alphanumeric(), "").to_lowercase();
    let table = table.rsplit('.').next().unwrap_or(table);
    let things = [table, table.rsplit('_').next().unwrap_or(table)].map(letters);
    let prefixes = things.iter().flat_map(|thing| [thing.as_str(), thing.trim_end_matches('s')]).chain([""]);
    let mut names = prefixes.map(|prefix| prefix.to_owned() + &letters(column));
    names.find_map(|name| fields.iter().find(|field| letters(field) == name)).map(String::as_str)
}

/// The line with which a service records a table as its handlers find it, and the option in that line which asks for it.
fn declaration(service: &Service, table: &str, keys: &[(&str, &str)]) -> (String, &'static str) {
    let pairs = |sign: &str| Vec::from_iter(keys.iter().map(|(column, field)| format!("{column:?}{sign} {field:?}")));
    match Language::of_service(service) {
        Some(Language::Python) => {
            (format!("service.capture({table:?}, keys={{{}}}, as_found=True)", pairs(":").join(", ")), "as_found=True")
        }
        Some(Language::TypeScript) => (
            format!("service.capture({table:?}, {{ keys: {{{}}}, asFound: true }})", pairs(":").join(", ")),
            "asFound: true",
        ),
        None if service.subscribers.is_some() => (
            format!("tables = [{{ name = {table:?}, keys = {{{}}}, as_found = true }}]", pairs(" =").join(", ")),
            "as_found = true",
        ),
        None => {
            let keys = Vec::from_iter(pairs(",").iter().map(|pair| format!(".key({pair})"))).concat();
            (format!(".capture(Table::new({table:?}){keys}.as_found())"), ".as_found()")
        }
    }
}

/// The columns of captured `tables` that are gone, where the table has gained another: a migration may have renamed them.
pub(super) async fn renamed_columns(url: &str, service: &str, tables: &[Value]) -> sqlx::Result<Vec<Missing>> {
    let mut missing = Vec::new();
    for entry in tables {
        let steps = entry["mesh.steps"].as_array().into_iter().flatten().map(|step| &step["mesh.found"]);
        let mut rows = steps.chain([&entry["mesh.rows"]]).filter_map(|rows| rows[0].as_object());
        let (Some(table), Some(row)) = (entry["mesh.table"].as_str(), rows.next()) else { continue };
        let select = "select attname::text, attgenerated <> '' from pg_attribute
                      where attrelid = to_regclass($1) and attnum > 0 and not attisdropped";
        let mut db = PgConnection::connect(url).await?;
        let columns: Vec<(String, bool)> = sqlx::query_as(select).bind(table).fetch_all(&mut db).await?;
        if columns.iter().any(|(column, is_generated)| !is_generated && !row.contains_key(column)) {
            for gone in row.keys().filter(|captured| columns.iter().all(|(column, _)| column != *captured)) {
                let what = format!("the new name of the column {gone} of {table}, whose values were not loaded");
                missing.push(Missing::new(
                    what,
                    format!("rename it in the file's state of {service}, or delete it there"),
                ));
            }
        }
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_under_the_name_of_its_table_before_its_own() {
        let fields = BTreeSet::from(["id", "productId", "sku", "tax_rate_id"].map(str::to_owned));
        for (table, column, field) in [
            ("shop.shop_products", "id", Some("productId")),
            ("\"TaxRate\"", "id", Some("tax_rate_id")),
            ("offer", "sku", Some("sku")),
            ("offer", "code", None),
        ] {
            assert_eq!(field_for(table, column, &fields), field, "{table}");
        }
    }
}
