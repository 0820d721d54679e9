//! Holds the rule of a replay's verdict on seeded schemas, with and without a dump: unchanged code is never reported as different,
//! and a change in a stable field always is once the flow has been reproduced. A file that stands alone gives the dump's verdict, also on
//! what the handlers write.

use std::collections::BTreeSet;
use std::fs;

use fastrand::Rng;
use serde_json::{Value, json};

use super::tables::PLACE_OF_TABLES;
use super::{Incident, Language};

const SEED: u64 = 107;
const TABLES: usize = 8;

/// The features of a table. `{t}` stands for its name, and the table has the columns `id`, `number`, `cents`, `tenant`, `mail` and `memo`.
const FEATURES: [&str; 7] = [
    "alter table {t} add if not exists category integer default 7 references category",
    "create or replace trigger book after insert on {t} for each row execute function book()",
    "insert into {t} (id, cents) select 2, 20 where not exists (select from {t} where id = 2)",
    "alter table {t} add if not exists code uuid unique default gen_random_uuid()",
    "alter table {t} add if not exists doubled integer generated always as (cents * 2) stored",
    "alter table {t} enable row level security, force row level security; drop policy if exists own on {t};
     create policy own on {t} using (tenant = current_setting('app.tenant', true))",
    "alter table {t} add if not exists later integer not null default 3",
];

/// The handlers of each table.
const READERS: [(&str, &str); 3] = [
    ("row", "select cents + coalesce((to_jsonb({t}) ->> ''later'')::integer, 0) from {t} where id = $1"),
    ("sum", "insert into {t} (id, cents) values (8, 5); select sum(cents) + (select cents from total) from {t}"),
    ("serial", "insert into {t} (id, cents) values (9, 1) returning number"),
];
const BY_CHANCE: [(&str, &str); 2] = [("clock", "select clock_timestamp()"), ("chance", "select gen_random_uuid()")];

/// The writes of the handler `together` to each table, which no event shows. Each has a part, and a wrong form of that part.
const WRITES: [(&str, &str, &str); 3] = [
    ("insert into {t} (id, cents, memo) values (10, 199, ''new'');", "(10, 199,", "(10, 19990,"),
    ("update {t} set cents = cents + 1, memo = ''paid'' where id = $1;", "cents + 1,", "cents + 2,"),
    ("delete from {t} where id = 3;", "where id = 3;", "where id = 3 and cents < 0;"),
];
const SCHEMA_FILE: &str = "library/tests/probe/incidents.sql";
/// Every personal value begins with it.
const PLANTED: &str = "planted";

const COMMON: &str = "
    select set_config('app.tenant', 'north', true);
    create table if not exists category (id integer primary key, secret text);
    insert into category values (7) on conflict do nothing;
    create table if not exists total (cents integer not null);
    create table if not exists bid (cents integer, bidder text);
    create or replace function summed(integer) returns text language sql as 'select sum(cents) from bid';
    create or replace function book() returns trigger language plpgsql
        as 'begin update total set cents = cents + new.cents; return new; end';";

/// The parts of a real database that only a superuser can create, or that name roles which the sandbox lacks.
const OF_SUPERUSER: &str = "
    create extension citext; create table note (text citext); alter table note owner to probe;
    create role auditor; grant select on category to auditor; create policy audit on category to auditor using (true);
    create foreign data wrapper outside; create server elsewhere foreign data wrapper outside;
    create subscription feed connection 'port=1' publication feed with (connect = false)";

#[derive(Default)]
struct Application {
    schema: String,
    /// The SQL that fills production before the dump.
    rows: String,
    named_tables: String,
    handlers: Vec<String>,
}

fn application() -> Application {
    let mut rng = Rng::with_seed(SEED);
    let mut used = BTreeSet::new();
    let mut it = Application { schema: COMMON.to_owned(), ..Application::default() };
    it.rows = "select set_config('app.tenant', 'north', true); insert into total values (0);
               update category set secret = 'planted in the dump';
               insert into bid select 100000 + n * 7919 % 3001, 'planted bidder ' || n from generate_series(1, 3000) as n;"
        .to_owned();
    let mut handlers = Vec::from_iter(BY_CHANCE.map(|(name, body)| (name.to_owned(), body.to_owned())));
    let mut together = String::new();
    for table in (0..TABLES).map(|number| format!("t{number}")) {
        it.schema += &format!(
            "create table if not exists {table} (id integer primary key, number serial, cents integer, tenant text default 'north',
                                                 mail text, memo text);"
        );
        for feature in FEATURES.into_iter().filter(|_| rng.bool()) {
            it.schema += &(feature.replace("{t}", &table) + ";\n");
            used.insert(feature);
        }
        // The dump is from before the last migration.
        it.rows += &format!(
            "insert into {table} (id, cents, mail) values (1, {}, 'planted.{table}@example.org'), (3, 30, 'planted three');
             alter table {table} drop if exists later;",
            rng.u8(1..)
        );
        if rng.bool() {
            it.named_tables += &format!("service.capture({table:?}, keys={{'id': 'product_id'}}, as_found=True)\n");
        }
        together.extend(WRITES.map(|(write, ..)| write.replace("{t}", &table)));
        handlers.extend(READERS.map(|(name, body)| (format!("{name}_{table}"), body.replace("{t}", &table))));
    }
    assert!(used.len() == FEATURES.len() && !it.named_tables.is_empty(), "choose another seed");
    for (name, body) in handlers {
        it.schema += &format!("create or replace function {name}(integer) returns text language sql as '{body}';\n");
        it.handlers.push(name);
    }
    // No value of the flow leads to the highest bid, so only halving its table finds it.
    it.schema += &format!(
        "create or replace function together(integer) returns text language sql
             as '{together} select (select bidder from bid order by cents desc limit 1) || row_t0($1)';"
    );
    it
}

async fn dump(incident: &Incident, file: &str) {
    incident.probe.project.dump(&incident.probe.postgres.url("probe"), file).await;
}

#[tokio::test]
async fn unchanged_code_never_differs_and_with_a_dump_a_planted_change_always_does() {
    let Application { schema, rows, named_tables, handlers } = application();
    let incident =
        Incident::start_with(Language::Python, "answers.py", &schema, &[(PLACE_OF_TABLES, &named_tables)]).await;
    let project = &incident.probe.project;
    incident.execute(&rows).await;
    rig::execute(&sqlx::PgPool::connect(&incident.probe.postgres.url("probe")).await.unwrap(), OF_SUPERUSER).await;
    dump(&incident, "probe.dump").await;
    incident.execute(&schema).await;
    for name in &handlers {
        incident.ask(name).await;
    }
    incident.capture(&handlers.join(" ")).await;
    dump(&incident, "later.dump").await;
    for name in ["together", "summed"] {
        incident.ask(name).await;
        incident.probe.until("select count(*) from mesh.outbox", 0).await;
        project.expect(0, &format!("capture {name} --output {name}.jsonl")).await;
    }
    let counts = |report: &Value| json!([report["summary"]["differing"], report["summary"]["undecided"]]);

    let without = project.json(4, "replay flow.jsonl").await;
    assert_eq!(without["summary"]["differing"], without["summary"]["undecided"], "{without:#}");

    let from_dump = "replay flow.jsonl --from probe=probe.dump";
    let ran = project.expect(0, &format!("{from_dump} --json")).await;
    assert!(!ran.err.contains("not restored"), "{}", ran.err);
    let report: Value = ran.out.parse().unwrap();
    let flows = report["files"][0]["flows"].as_array().unwrap();
    let varying = Vec::from_iter(flows.iter().flat_map(|flow| flow["varying"].as_array().unwrap()));
    assert_eq!(varying, [&json!("probe.answered.v1 data.value"); BY_CHANCE.len()]);

    a_file_that_stands_alone_gives_the_dumps_verdict(project, &schema).await;

    // A field that begins to vary is a difference too.
    project.replace(&incident.source, r#"wording="first""#, r#"wording=__import__("uuid").uuid4().hex"#);
    assert_eq!(counts(&project.json(1, from_dump).await), json!([handlers.len(), 0]));

    project.replace(&incident.source, "value=value", "value=value + '!'");
    project.expect(0, &format!("{from_dump} --update")).await.assert_printed("real values of the dump");
    let file = project.read("flow.jsonl");
    assert!(file.contains("probe.answered.v1 data.wording") && !file.contains("planted in the dump"), "{file}");
    unusable_dumps_are_refused(project).await;
}

async fn a_file_that_stands_alone_gives_the_dumps_verdict(project: &rig::Project, schema: &str) {
    let sum = project.expect(1, "replay summed.jsonl --from probe=later.dump --standalone alone.jsonl --yes").await;
    sum.assert_printed("more than the limit of 100 rows, most of them in the table bid");
    assert!(fs::metadata(project.path("alone.jsonl")).is_err());

    let from_dump = "replay together.jsonl --from probe=later.dump";
    let made = project.json(0, &format!("{from_dump} --standalone alone.jsonl --yes")).await["standalone"].take();
    // Each table has a row that is changed, and one that is deleted.
    assert!((0..TABLES).all(|number| made["rows"][format!("probe/t{number}")].as_u64() <= Some(2)), "{made:#}");
    // Of the remainders by 3001, the highest is that of bid number 1913.
    let file = project.read("alone.jsonl");
    let published = "planted bidder 1913";
    assert_eq!((&made["rows"]["probe/bid"], &made["real_values"][published]), (&json!(1), &json!(["bid.bidder"])));
    assert!(!file.replace(published, "").contains(PLANTED), "{file}");

    // The migration renames a column that the handlers write, and adds one as Django does.
    let added =
        "alter table bid add if not exists rank integer not null default 5; alter table bid alter rank drop default;
                 alter table t0 add if not exists added integer default 5;";
    project.write(SCHEMA_FILE, &(schema.replace("memo", "remark") + added));
    project.expect(0, "replay alone.jsonl").await.assert_printed("the same; flows: 1, events: 2\n");

    project
        .write(SCHEMA_FILE, &WRITES.iter().fold(schema.to_owned(), |sql, (_, right, wrong)| sql.replace(right, wrong)));
    let fields = async |replay: &str| {
        let report = project.json(1, replay).await;
        let differences = report["files"][0]["flows"][0]["differences"].as_array().unwrap();
        Vec::from_iter(differences.iter().map(|difference| difference["field"].as_str().unwrap().to_owned()))
    };
    let (alone, with_dump) = tokio::join!(fields("replay alone.jsonl"), fields(from_dump));
    assert_eq!(alone, with_dump);
    for table in (0..TABLES).map(|number| format!("rows.t{number}")) {
        assert_eq!(alone.iter().filter(|field| field.starts_with(&table)).count(), WRITES.len(), "{table}: {alone:?}");
    }
    project.write(SCHEMA_FILE, schema);
}

async fn unusable_dumps_are_refused(project: &rig::Project) {
    let whole = fs::read(project.path("probe.dump")).unwrap();
    let too_new = [&whole[..6], &[99], &whole[7..]].concat();
    for (bytes, error) in [
        (&b"\\! touch ran\n"[..], "pg_dump --format=custom"),
        (&whole[..whole.len() - 200], "damaged or cut short"),
        (&too_new, "from a newer pg_dump"),
    ] {
        fs::write(project.path("bad.dump"), bytes).unwrap();
        project.expect(2, "replay flow.jsonl --from probe=bad.dump").await.assert_printed(error);
    }
    project.replace("flow.jsonl", r#""pseudonyms":[]"#, r#""pseudonyms":["name"]"#);
    project.expect(2, "replay flow.jsonl --from probe=probe.dump").await.assert_printed("again with --raw");
}
