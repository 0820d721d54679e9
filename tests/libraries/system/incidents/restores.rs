//! A dump brings its locale, its settings, its roles and its exact sequences, and none of its tables is lost in silence.

use rig::execute;
use sqlx::PgPool;

use super::tables::PLACE_OF_TABLES;
use super::{Incident, Language};

/// The name of each function, its body in the dump, and the answer that it has to give there.
const QUESTIONS: [(&str, &str, &str); 7] = [
    ("folded", "select lower('ZÜRICH')", "zürich"),
    ("zoned", "select to_char('2020-01-01 00:00Z'::timestamptz, 'HH24')", "09"),
    ("found", "select cents from price", "900"),
    ("numbered", "select nextval('store.receipt_number_seq')", "3"),
    ("named", "select current_user || ' ' || current_setting('app.region')", "clerk east"),
    // The capture has the newer row, and the policy hides the other tenant's.
    ("visible", "select sum(cents) from public.invoice", "20"),
    ("referring", "select count(since) from store.price", "1"),
];

const INVOICES: &str = "create table if not exists invoice (id integer primary key, tenant text, cents integer);";
const NAMED: &str = r#"service.capture("invoice", keys={"id": "product_id"}, as_found=True)"#;

const OF_SUPERUSER: [&str; 6] = [
    "create role clerk",
    "create database original template template0 locale 'C.UTF-8' owner probe",
    "alter database original set search_path = public, store",
    "alter database original set timezone = 'Asia/Tokyo'",
    "alter database original set statement_timeout = '1h'",
    "alter role clerk in database original set app.region = 'east'",
];

const OF_OWNER: &str = "
    grant select, insert, update, delete on all tables in schema mesh to clerk;
    create schema store;
    create table store.price (cents integer, since timestamptz default coalesce(mesh.original_time(), now()));
    insert into store.price values (900);
    create table store.receipt (number serial, id integer unique);
    insert into store.receipt (id) values (1), (1) on conflict do nothing;
    insert into invoice values (1, 'north', 10), (2, 'south', 500);
    alter table invoice enable row level security;
    create policy own on invoice to clerk using (tenant = current_setting('app.tenant', true));";

/// A restore has no `search_path`, so the check does not find the second function.
const UNRESTORABLE: &str = "
    create function least_cents() returns integer language sql as 'select 1';
    create function is_amount(integer) returns boolean language plpgsql as 'begin return $1 >= least_cents(); end';
    create table tariff (cents integer check (is_amount(cents)));
    insert into tariff values (900)";

/// The flows are captured where each function merely returns its answer. The dump is of a database that has to compute them.
#[tokio::test]
async fn a_dump_runs_as_its_database_did_or_names_the_table_that_it_loses() {
    let incident = Incident::start_with(Language::Python, "answers.py", INVOICES, &[(PLACE_OF_TABLES, NAMED)]).await;
    let project = &incident.probe.project;
    let postgres = &incident.probe.postgres;
    for statement in OF_SUPERUSER {
        postgres.execute(statement).await.unwrap();
    }
    let url = postgres.url_for("probe", "original");
    let mut migrate = project.meshctl("sidecar probe migrate");
    migrate.env("MESH_DATABASE_URL", &url);
    rig::expect(0, migrate).await;
    let original = PgPool::connect(&url).await.unwrap();
    execute(&original, &format!("{INVOICES}{OF_OWNER}")).await;

    incident.execute("insert into invoice values (1, 'north', 20)").await;
    for (name, body, answer) in QUESTIONS {
        let function = |body: &str| format!("create function {name}(integer) returns text language sql as $${body}$$");
        execute(&original, &function(body)).await;
        incident.execute(&function(&format!("select '{answer}'"))).await;
        incident.ask(name).await;
    }
    incident.capture(&QUESTIONS.map(|(name, ..)| name).join(" ")).await;
    assert!(project.read("flow.jsonl").contains("probe/ask@0+src."), "a request's event has the digest of its code");

    project.dump(&postgres.url("original"), "probe.dump").await;
    let from_dump = "replay flow.jsonl --from probe=probe.dump";
    let ran = project.expect(0, from_dump).await;
    assert!(!ran.err.contains("not restored"), "{}", ran.err);

    execute(&original, UNRESTORABLE).await;
    project.dump(&postgres.url("original"), "probe.dump").await;
    project.expect(2, from_dump).await.assert_printed("these tables cannot be restored: public.tariff");
}
