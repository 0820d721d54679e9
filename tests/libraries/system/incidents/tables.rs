//! Named tables as real applications have them, and the verdicts on flows that a sandbox cannot reproduce.

use serde_json::Value;

use super::{Incident, Language, assert_reports};

const SCHEMA: &str = "
    create table if not exists category (id integer primary key);
    create table if not exists price (id integer primary key, category integer not null references category, list_price integer,
                                      terms jsonb not null, review jsonb, rebate json);
    create table if not exists account (id integer primary key, balance integer not null);
    create table if not exists entry (number serial primary key, id integer references account, amount integer);
    create or replace function book() returns trigger language plpgsql
        as 'begin update account set balance = balance + new.amount where id = new.id; return new; end';
    create or replace trigger book after insert on entry for each row execute function book();
    create table if not exists plan (code uuid primary key default gen_random_uuid(), id integer unique, cents integer);
    insert into plan (id, cents) values (1, 500) on conflict do nothing;
    create table if not exists invoice (id integer primary key, number integer generated always as identity unique);
    create table if not exists customer (id integer primary key, given text, family text, address inet, network cidr,
                                         shown text generated always as (given || ' ' || family) stored);
    create table if not exists credit (id integer primary key, tenant text);
    alter table credit enable row level security, force row level security;
    drop policy if exists own on credit;
    create policy own on credit using (tenant = current_setting('app.tenant', true));
    create table if not exists history (id integer primary key);
    create table if not exists setting (id integer primary key);
    create table if not exists product (id integer primary key);

    create or replace function priced(integer) returns text language sql as 'select list_price || terms::text || review::text || (rebate is null) from price';
    create or replace function booked(integer) returns text language sql as 'select balance from account';
    create or replace function planned(integer) returns text language sql as 'select cents from plan';
    create or replace function invoiced(integer) returns text language sql as 'insert into invoice values ($1) returning number';
    create or replace function known(integer) returns text language sql as 'select length(shown) + masklen(network) from customer';
    create or replace function hidden(integer) returns text language sql as 'select tenant from credit';
    create or replace function unnamed(integer) returns text language sql as 'select id from product where id = $1';
    create or replace function fragile(integer) returns text language sql as 'select 1 / $1';";

const ROWS: &str = "
    insert into category values (7); insert into price values (1, 7, 500, 'null', 'null', null);
    insert into account values (1, 0); insert into entry (id, amount) values (1, 50);
    update plan set cents = 600;
    insert into invoice (id) select generate_series(2, 41);
    insert into customer values (1, 'Testa', 'Example', '203.0.113.195', '198.51.100.0/24');
    select set_config('app.tenant', 'north', true); insert into credit values (1, 'north');
    insert into history select generate_series(1, 1001);
    insert into product values (1)";

const NAMED: &str = r#"
for table in ["price", "account", "entry", "plan", "invoice", "credit"]:
    service.capture(table, keys={"id": "product_id"}, as_found=True)
service.capture("history", as_found=True)
service.capture("customer", keys={"id": "product_id"}, as_found=True, personal=["given", "family", "address", "network"])"#;

/// The program reads a table as it starts. That session reports its counters only while the step of `unnamed` runs.
const AT_THE_START: [(&str, &str); 2] = [
    (
        "    service.main()",
        r#"    import os, sys, psycopg
    if sys.argv[-1] not in ["describe", "migrate"]:
        early = psycopg.connect(os.environ["MESH_DATABASE_URL"], autocommit=True)
        early.execute("select from setting")
    service.main()"#,
    ),
    ("    call = ", "    question.id == 'unnamed' and early.execute('select pg_stat_force_next_flush()')\n    call = "),
];

pub(super) const PLACE_OF_TABLES: &str = "# A test names its tables here.";

#[tokio::test]
async fn named_tables_load_as_they_were_found_and_what_they_lack_is_reported() {
    let edits = [(PLACE_OF_TABLES, NAMED), AT_THE_START[0], AT_THE_START[1]];
    let incident = Incident::start_with(Language::Python, "answers.py", SCHEMA, &edits).await;
    let project = &incident.probe.project;
    incident.execute(ROWS).await;
    let whole = ["priced", "booked", "planned", "invoiced", "known"];
    for name in whole.into_iter().chain(["hidden", "unnamed"]) {
        incident.ask(name).await;
    }
    let captured = project.expect(0, &format!("capture {} hidden unnamed -o flow.jsonl", whole.join(" "))).await;
    captured.assert_printed("could not export all rows of credit, history");
    let file = project.read("flow.jsonl");
    assert!(["Testa", "Example", "203.0.113", "198.51"].iter().all(|value| !file.contains(value)), "{file}");

    let report = incident.replay(4).await;
    assert!(report.contains("cannot tell for 2 of 7 flows"), "{report}");
    assert_reports(&report, "hidden", &[": cannot tell", "lacks the table credit"]);
    let line = r#"service.capture("product", keys={"id": "product_id"}, as_found=True)"#;
    assert_reports(&report, "unnamed", &[": cannot tell", "--from probe=DUMP", line]);
    assert!(!report.contains("the table setting"), "{report}");
    let noted = project.read("flow.jsonl");
    project.expect(4, "replay flow.jsonl --update").await.assert_printed("was not updated");
    assert_eq!(project.read("flow.jsonl"), noted);

    project.write("library/tests/probe/incidents.sql", &SCHEMA.replace("list_price", "cents"));
    assert_reports(&incident.replay(4).await, "priced", &[": cannot tell", "the column list_price of price"]);

    // A route updates a row, and only then opens its publisher's block.
    let mut route = incident.probe.pool.begin().await.unwrap();
    let before = r#"update plan set cents = 0; select set_config('mesh.delivery', '{"outer": true}', true)"#;
    sqlx::raw_sql(before).execute(&mut *route).await.unwrap();
    let find = r#"select mesh.find_rows('[{"name": "plan", "keys": {}}]', '{}')"#;
    let found: String = sqlx::query_scalar(find).fetch_one(&mut *route).await.unwrap();
    assert!(found.contains("is_late"), "{found}");
}

/// Production's function differs from the one in the sources, as a variable or the clock would.
#[tokio::test]
async fn a_failure_that_does_not_recur_passes_for_no_fix_and_outlives_its_redrive() {
    let incident = Incident::start(Language::Python, "answers.py", SCHEMA).await;
    let probe = &incident.probe;
    let project = &incident.probe.project;
    let divide_by = |divisor: &str| {
        format!("create or replace function fragile(integer) returns text language sql as 'select 1 / {divisor}'")
    };
    incident.execute(&divide_by("($1 - 1)")).await;
    incident.post("/questions/fragile/1", Value::Null).await;
    probe.until("select count(*) from mesh.dead_letter", 1).await;
    incident.execute("update mesh.dead_letter set build = 'bad-' || build").await;
    incident.capture("fragile").await;
    let report = incident.replay(4).await;
    assert_reports(
        &report,
        "fragile",
        &[": cannot tell", "replayed: handled", "the clock", "variables", "has the code"],
    );

    project.replace(&incident.source, "first", "second");
    assert_reports(&incident.replay(4).await, "fragile", &["a replay that has reproduced", "bad-sidecar"]);

    incident.execute(&divide_by("$1")).await;
    project.expect(0, "dead redrive --service probe --yes").await;
    incident.until_published("fragile", "asked answered").await;
    incident.capture("fragile").await;
    project.replace(&incident.source, "second", "first");
    let report = incident.replay(0).await;
    assert_reports(&report, "fragile", &["had failed in the build bad-sidecar", "does not recur", "division by zero"]);
}
