//! A deferred value is stored exactly as a bound one, also through PgBouncer in transaction mode.

use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use proptest::{collection, option};
use sagamesh::testing::Running;
use sagamesh::{Failure, Tx};
use sagamesh_testkit::{Pooler, PostgresOptions};
use sqlx::encode::IsNull;
use sqlx::error::BoxDynError;
use sqlx::postgres::types::Oid;
use sqlx::postgres::{PgArgumentBuffer, PgTypeInfo};
use sqlx::types::Json;
use sqlx::{Encode, Postgres, Type};
use time::{OffsetDateTime, PrimitiveDateTime};
use uuid::Uuid;

use super::{SETTLED, Writes};
use crate::consumer::shared::{EVENTS, publish_backlog};
use crate::probe::{SERVICE, service};
use crate::world::World;

const TABLES: &str = "
    create type mood as enum ('calm', 'it''s');
    create table bound (n int, yes bool, small int2, big int8, single float4, double float8, amount numeric, text text,
                        bytes bytea, id uuid, json jsonb, day date, local timestamp, instant timestamptz,
                        texts text[], blobs bytea[], numbers float8[]);
    create table held (like bound, query text default current_query());
    create table other (n int, mood mood, span interval, is_deferred bool)";

/// A `numeric` in its binary form: weight, sign, scale and digits.
#[derive(Debug, Clone)]
struct Numeric(i16, bool, u16, Vec<u16>);

impl Type<Postgres> for Numeric {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_oid(Oid(1700))
    }
}

impl Encode<'_, Postgres> for Numeric {
    fn encode_by_ref(&self, buffer: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        let Self(weight, is_negative, scale, digits) = self;
        let head = [digits.len().try_into()?, weight.cast_unsigned(), u16::from(*is_negative) << 14, *scale];
        buffer.extend(head.iter().chain(digits).flat_map(|word| word.to_be_bytes()));
        Ok(IsNull::No)
    }
}

#[derive(Debug, Clone, Copy, sqlx::Type)]
#[sqlx(type_name = "mood")]
enum Mood {
    #[sqlx(rename = "calm")]
    Calm,
    #[sqlx(rename = "it's")]
    Quoted,
}

type Arrays = (Vec<Option<String>>, Vec<Vec<u8>>, Option<Vec<f64>>);

#[derive(Debug, Clone)]
struct Values {
    numbers: (Option<bool>, i16, i64, f32, f64, Numeric),
    texts: (Option<String>, Vec<u8>, Uuid, Vec<String>),
    time: OffsetDateTime,
    arrays: Arrays,
}

fn values() -> impl Strategy<Value = Values> {
    let text = || "([\\\\'\"{},;$ \n\r]|--|/\\*|NULL|\\\\x41|\\$1|[^\0]){0,8}";
    let bytes = || collection::vec(any::<u8>(), 0..6);
    let numeric = (-4_i16..5, any::<bool>(), 0_u16..20, collection::vec(0_u16..10_000, 0..6));
    let numeric = numeric.prop_map(|(weight, sign, scale, digits)| Numeric(weight, sign, scale, digits));
    let single = prop::num::f32::ANY;
    let double = prop::num::f64::ANY;
    let numbers = (any::<Option<bool>>(), any::<i16>(), any::<i64>(), single, double, numeric);
    let texts = (option::of(text()), bytes(), any::<u128>().prop_map(Uuid::from_u128), collection::vec(text(), 0..3));
    // From a few centuries before the year 1 to the year 9999, in microseconds.
    let time = (-70_000_000_000_000_000_i64..253_402_300_000_000_000)
        .prop_map(|micros| OffsetDateTime::from_unix_timestamp_nanos(i128::from(micros) * 1_000).unwrap());
    let arrays = (
        // A null element makes its statement run at once, so few arrays have one.
        collection::vec(option::weighted(0.95, text()), 0..4),
        collection::vec(bytes(), 0..3),
        option::of(collection::vec(double, 0..3)),
    );
    (numbers, texts, time, arrays).prop_map(|(numbers, texts, time, arrays)| Values { numbers, texts, time, arrays })
}

/// One row for each event, the same in every run.
static VALUES: LazyLock<Vec<Values>> = LazyLock::new(|| {
    let strategy = values();
    let mut runner = TestRunner::deterministic();
    (0..=EVENTS).map(|_| strategy.new_tree(&mut runner).unwrap().current()).collect()
});

/// Binds row `n` to an insert into the table. The function makes the statement, and gets its text as the last argument.
macro_rules! insert {
    ($($begin:ident)::+($($tx:ident)?), $table:literal, $n:expr) => {{
        let Values { numbers, texts, time, arrays } = &VALUES[usize::try_from($n).unwrap()];
        let insert = $($begin)::+($($tx,)? concat!(
            "insert into ",
            $table,
            " values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17) -- no semicolon"
        ));
        let insert = insert.bind($n).bind(numbers.0).bind(numbers.1).bind(numbers.2).bind(numbers.3).bind(numbers.4);
        let insert = insert.bind(&numbers.5).bind(&texts.0).bind(&texts.1).bind(texts.2).bind(Json(&texts.3));
        let insert = insert.bind(time.date()).bind(PrimitiveDateTime::new(time.date(), time.time())).bind(time);
        insert.bind(&arrays.0).bind(&arrays.1).bind(&arrays.2)
    }};
}

const OTHER: &str = "insert into other values ($1, $2, $3, $4)";

fn other(n: i32) -> (Mood, time::Duration) {
    (if n % 20 == 0 { Mood::Calm } else { Mood::Quoted }, time::Duration::milliseconds(n.into()))
}

async fn defer(tx: &mut Tx, n: i32) -> Result<(), Failure> {
    insert!(Tx::defer(tx), "held", n).rows(1).await?;
    if n % 10 == 0 {
        tx.defer(OTHER).bind(n).bind(other(n).0).bind(other(n).1).bind(true).await?;
    }
    Ok(())
}

/// The pooler hands out its backends in turn, and they read text under unusual settings.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deferred_values_equal_bound_ones_through_a_pooler() {
    let postgres = sagamesh_testkit::Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    sqlx::raw_sql(TABLES).execute(world.pool()).await.unwrap();
    publish_backlog(&world).await;
    for n in 1..=i32::try_from(EVENTS).unwrap() {
        insert!(sqlx::query(), "bound", n).execute(world.pool()).await.unwrap();
        if n % 10 == 0 {
            let insert = sqlx::query(OTHER).bind(n).bind(other(n).0).bind(other(n).1).bind(false);
            insert.execute(world.pool()).await.unwrap();
        }
    }

    for setting in ["standard_conforming_strings = off", "backslash_quote = off"] {
        postgres.execute(&format!("alter database {SERVICE} set {setting}")).await.unwrap();
    }
    let settings = "default_pool_size = 3\nserver_round_robin = 1";
    let pooler = Pooler::in_transaction_mode(&postgres, SERVICE, settings).await.unwrap();
    let mut config = world.config();
    config.relay_database_url = Some(config.database_url.clone());
    config.database_url = pooler.through(&world.database_url).parse().unwrap();
    // With more workers, a slow start runs many events alone, where nothing is held back.
    config.process.concurrency = 1;
    let running = Running::start(service().subscribe(Writes(|tx, n| Box::pin(defer(tx, n)))), config).await.unwrap();
    world.until_count(SETTLED, EVENTS.into()).await;
    running.stop().await.unwrap();

    // The binary forms also differ in the sign of a zero and in the scale of a number, which equality ignores.
    let same = "
        select count(*) from bound b join held h using (n)
        where record_send(b) = record_send(row(h.n, h.yes, h.small, h.big, h.single, h.double, h.amount, h.text, h.bytes,
                                               h.id, h.json, h.day, h.local, h.instant, h.texts, h.blobs, h.numbers))";
    assert_eq!(world.count(same).await, i64::from(EVENTS));
    let others = "select count(*) from (select from other group by n, mood, span having count(distinct is_deferred) = 2) as pair";
    assert_eq!(world.count(others).await, i64::from(EVENTS / 10));
    let held_back = world.count("select count(*) from held where query like '%execute mesh%'").await;
    assert!(held_back > i64::from(EVENTS) / 2, "only {held_back} rows were held back");
}
