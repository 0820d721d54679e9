//! A handler in a shared transaction sees no session state left by the handler before it.

use mesh::testing::Running;
use mesh::{Failure, Handled, Policy, Received, Subscriber, Tx};
use sqlx::AssertSqlSafe;
use testkit::{Pooler, Postgres, PostgresOptions};

use super::shared::{EVENTS, publish_backlog, run};
use crate::probe::{Opened, SERVICE, service};
use crate::world::{World, execute};

/// Runs its statements with the event's number in place of `$n`.
struct Statements<const SHARES: bool>(&'static str);

impl<const SHARES: bool> Subscriber for Statements<SHARES> {
    type Event = Opened;
    const NAME: &'static str = "statements";
    const SHARES_TRANSACTIONS: bool = SHARES;

    fn policy(&self) -> Policy {
        Policy { attempts_max: 1, ..Policy::default() }
    }

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let statements = self.0.replace("$n", &received.event.n.to_string());
        let ran = sqlx::raw_sql(AssertSqlSafe(statements)).execute(&mut *tx).await;
        ran.map(|_| Handled::Effect).map_err(|error| Failure::Reject(error.into()))
    }
}

const TRANSACTIONS: &str = "select count(distinct xmin::text) from mesh.inbox";

/// Handles a backlog, and returns once every event has a row in `seen` or is a dead letter.
async fn handle(world: &World, subscriber: impl Subscriber) {
    let running = run(world, service().subscribe(subscriber)).await;
    let settled = "select (select count(*) from seen) + (select count(*) from mesh.dead_letter)";
    world.until_count(settled, EVENTS.into()).await;
    running.stop().await.unwrap();
}

async fn assert_shared(world: &World) {
    let transactions = world.count(TRANSACTIONS).await;
    assert!(transactions <= i64::from(EVENTS) / 2, "{transactions} transactions");
}

async fn seen(world: &World) -> Vec<String> {
    sqlx::query_scalar("select distinct found from seen order by 1").fetch_all(world.pool()).await.unwrap()
}

/// Records the session state that it finds, then changes all of it. Event 70 fails, so later transactions have savepoints.
const LEAVES_EVERYTHING: &str = "
    insert into public.seen select concat_ws(' | ', nullif(current_setting('app.tenant', true), ''), current_user = session_user,
        current_setting('search_path'), current_setting('TimeZone'), current_setting('statement_timeout'));
    create temporary table scratch (n int) on commit drop;
    declare pages cursor for select 1;
    select set_config('app.tenant', '$n', true), 1 / ($n - 70);
    set local search_path = tenant; set local time zone 'Asia/Tokyo'; set local statement_timeout = 0;
    set local role pg_database_owner";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_role_cursors_and_temporary_tables_end_with_their_handler() {
    let world = World::start().await;
    execute(world.pool(), "create table seen (found text)").await;
    handle(&world, Statements::<true>(LEAVES_EVERYTHING)).await;
    assert_eq!(seen(&world).await, [r#"t | "$user", public | UTC | 1min"#]);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 1);
    assert_shared(&world).await;
}

/// The trigger records the tenant and the number of rows that its handler wrote. A child is inserted before its parent.
const DEFERRED: &str = "
    create table seen (found text);
    create table parent (n int primary key, code int constraint \"Odd name\" unique deferrable initially immediate);
    create table child (n int references parent deferrable initially deferred);
    create function note() returns trigger language plpgsql as $$ begin
        insert into seen select concat_ws(' | ', current_setting('app.tenant') = new.n::text, count(*)) from parent where n = new.n;
        return null;
    end $$;
    create constraint trigger note after insert on child deferrable initially deferred for each row execute function note()";

/// Event 70 leaves a child without a parent. A repeated code must fail at once.
const DEFERS: &str = "
    select set_config('app.tenant', '$n', true);
    insert into child values ($n);
    insert into parent select $n, $n where $n <> 70;
    do $$ begin
        insert into parent select -$n, $n where $n <> 70;
        assert $n = 70, 'an immediate constraint was deferred';
    exception when unique_violation then end $$;
    set constraints all deferred";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deferred_constraints_and_triggers_run_when_their_handler_ends() {
    let world = World::start().await;
    sqlx::raw_sql(DEFERRED).execute(world.pool()).await.unwrap();
    handle(&world, Statements::<true>(DEFERS)).await;
    assert_eq!(seen(&world).await, ["t | 1"]);
    assert_shared(&world).await;
    let orphan = "select count(*) from mesh.dead_letter where partition_key = '00000000-0000-0000-0000-000000000046'";
    assert_eq!((world.count(orphan).await, world.count("select count(*) from seen").await), (1, i64::from(EVENTS) - 1));
}

/// One event in ten asks for more durability, and all others for less.
const ASKS_FOR_DURABILITY: &str = "
    insert into seen values ('$n');
    select set_config('synchronous_commit', case when $n % 10 = 0 then 'remote_apply' else 'off' end, true)";

/// Wraps the runtime's reset, to record the level that it leaves. That of a transaction's last reset is the commit's.
const RECORDS_LEVELS: &str = "
    create table seen (found text, xid xid8 default pg_current_xact_id());
    create table level (position serial, xid xid8 default pg_current_xact_id(), name text);
    alter function mesh.reset_settings rename to real_reset;
    create function mesh.reset_settings() returns void language plpgsql as $$ begin
        perform mesh.real_reset();
        insert into public.level (name) values (current_setting('synchronous_commit'));
    end $$";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_commit_is_as_durable_as_its_strictest_handler_asked() {
    let world = World::start().await;
    sqlx::raw_sql(RECORDS_LEVELS).execute(world.pool()).await.unwrap();
    handle(&world, Statements::<true>(ASKS_FOR_DURABILITY)).await;
    let commits = "
        select distinct bool_or(found::int % 10 = 0), (select name from level where xid = s.xid order by position desc limit 1)
        from seen s group by xid having count(*) > 1 order by 1";
    let commits: Vec<(bool, String)> = sqlx::query_as(commits).fetch_all(world.pool()).await.unwrap();
    assert_eq!(commits.last(), Some(&(true, "remote_apply".to_owned())));
    assert!(
        commits.iter().all(|(is_strict, level)| level == if *is_strict { "remote_apply" } else { "on" }),
        "{commits:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferrable_constraint_in_a_forbidden_schema_leaves_transactions_shared() {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
    let world = World::on(&postgres).await;
    let superuser = sqlx::PgPool::connect(&postgres.url(SERVICE)).await.unwrap();
    execute(&superuser, "create schema hosted; create table hosted.account (n int unique deferrable)").await;
    execute(world.pool(), "create table seen (found text)").await;
    handle(&world, Statements::<true>("insert into seen values ('$n')")).await;
    assert_shared(&world).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_that_does_not_share_has_a_transaction_for_each_event() {
    let world = World::start().await;
    execute(world.pool(), "create table seen (found text)").await;
    let shares = crate::probe::AnswerOpened::always();
    let alone = Statements::<false>("insert into seen values (pg_current_xact_id())");
    let running = run(&world, service().subscribe(shares).subscribe(alone)).await;
    world.until_count("select count(*) from mesh.inbox", 2 * i64::from(EVENTS)).await;
    running.stop().await.unwrap();
    assert_eq!(seen(&world).await.len(), EVENTS as usize);
    assert_eq!(world.count("select count(*) from effect join seen on effect.xmin = seen.xmin").await, 0);
}

/// PgBouncer applies the client's time zone with `set`, which a plain `reset all` would replace by the server's.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn behind_a_pooler_each_handler_has_the_clients_parameters() {
    let postgres = Postgres::start(PostgresOptions::new()).await.unwrap();
    let world = World::on(&postgres).await;
    postgres.execute(&format!("alter database {SERVICE} set timezone = 'America/Lima'")).await.unwrap();
    execute(world.pool(), "create table seen (found text)").await;
    publish_backlog(&world).await;

    let pooler = Pooler::start(&postgres, SERVICE).await.unwrap();
    let mut config = world.config();
    config.relay_database_url = Some(config.database_url.clone());
    config.database_url = pooler.through(&postgres.url_for(SERVICE, SERVICE)).parse().unwrap();
    config.process.concurrency = 1;
    let subscriber =
        Statements::<true>("insert into seen values (current_setting('TimeZone')); set local time zone 'Asia/Tokyo'");
    let running = Running::start(service().subscribe(subscriber), config).await.unwrap();
    world.until_count("select count(*) from seen", EVENTS.into()).await;
    running.stop().await.unwrap();
    assert_eq!(seen(&world).await, ["UTC"]);
    assert_shared(&world).await;
}
