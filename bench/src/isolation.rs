//! Measures how long one event waits behind the backlog of another key or tenant, and what parking costs that backlog.
//!
//! The stream holds the backlog and then the other event when the service starts. A quick handler inserts a row, and a slow one also
//! waits 20 ms. A key's speed covers its first eight seconds, parking included, and is compared with a consumer whose window has no limit.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::ensure;
use async_nats::jetstream;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use mesh::prelude::*;
use mesh::testing::Running;
use serde_json::Value;
use sqlx::PgPool;
use testkit::ChildProcess;
use tokio::time::{Instant, sleep};

use crate::consume::service;
use crate::event::Happened;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};
use crate::sidecar::start_relay;

const BACKLOG: i32 = 10_000;
const NOT_DUE: i32 = 200_000;
const TENANT: ContextKey<String> = ContextKey::new("tenant");

/// The time that a slow handler takes.
const SLOW: Duration = Duration::from_millis(20);

/// How long a busy key's speed is measured, unless its backlog ends sooner.
const SPEED_OVER: Duration = Duration::from_secs(8);

const POLL: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(120);

/// An event's text begins with its number. The calm one has the number 0.
const PUBLISH: &str = "
    select count(mesh.publish('bench.happened.v1', id, json_build_object('id', id, 'text', rpad(n::text, 440))))
    from mesh.set_context('tenant', $1), generate_series($2::integer, $3) n,
         lateral (select lpad((case when n = 0 then 999999 else 1 + n % $4 end)::text, 32, '0')::uuid::text) key (id)";

const NOTE: &str = "insert into handled (key, n) values ($1::text::uuid, trim($2)::integer)";
const OVERTAKEN: &str =
    "select count(*) from (select n, lag(n) over (partition by key order by position) from handled) e where n <= lag";

const PARK_NOT_DUE: &str = "
    insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject,
                                  headers, payload, stream_sequence, build, retry_at, retry_delay)
    select 'note', gen_random_uuid(), 't', n, 'parked', 'retrying', '', 0, 's', '[]', '', n, 'b', now() + interval '1 hour', 3600
    from generate_series(1, $1) n";
const ROWS_READ: &str = "
    select (select sum(idx_tup_read) from pg_stat_user_indexes where relname = 'dead_letter')::bigint + seq_tup_read
    from pg_stat_user_tables where relname = 'dead_letter'";

/// The subscriber of a run.
#[derive(Debug, Clone, Copy, Default)]
struct Note {
    takes: Duration,
    /// Whether it fails on the first event of the backlog.
    fails: bool,
    is_fair: bool,
    is_behind_sidecar: bool,
}

impl Subscriber for Note {
    type Event = Happened;
    const NAME: &'static str = "note";

    fn fairness(&self) -> Option<Fairness> {
        self.is_fair.then_some(Fairness::among(TENANT))
    }

    async fn handle(&self, tx: &mut Tx, Received { event, .. }: Received<Happened>) -> Result<Handled, Failure> {
        if self.fails && event.text.trim() == "1" {
            return Err(anyhow::anyhow!("a bug for this key").into());
        }
        if !self.takes.is_zero() {
            sleep(self.takes).await;
        }
        sqlx::query(NOTE).bind(event.id.to_string()).bind(event.text).execute(&mut **tx).await?;
        Ok(Handled::Effect)
    }
}

/// [`Note`] as a program behind the sidecar.
async fn program(State((pool, takes)): State<(PgPool, Duration)>, Json(event): Json<Value>) -> StatusCode {
    sleep(takes).await;
    let note = "insert into handled (key, n) select $1::text::uuid, trim($2)::integer where mesh.claim($3)";
    let note = sqlx::query(note).bind(event["subject"].as_str()).bind(event["data"]["text"].as_str());
    let noted = note.bind(event["delivery"].as_str()).execute(&pool).await;
    if noted.is_ok() { StatusCode::NO_CONTENT } else { StatusCode::INTERNAL_SERVER_ERROR }
}

enum Consumer {
    Rust(Running),
    Sidecar(ChildProcess),
}

impl Consumer {
    /// Consumes the stream from its start, with this `max_ack_pending`.
    async fn start(rig: &Rig, note: Note, window: i64) -> anyhow::Result<Self> {
        sqlx::raw_sql("truncate handled, mesh.inbox, mesh.dead_letter, mesh.delivery_attempt")
            .execute(&rig.pool)
            .await?;
        let mut config = rig.durable("bench").await?.cached_info().config.clone();
        config.max_ack_pending = window;
        jetstream::new(rig.nats.admin().await?).get_stream(mesh::STREAM).await?.update_consumer(config).await?;
        if !note.is_behind_sidecar {
            return Ok(Self::Rust(rig.consumer(service().subscribe(note)).await?));
        }
        let listener = tokio::net::TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?;
        let fairness = if note.is_fair { "fair_among = 'tenant'" } else { "" };
        let url = format!("http://{}/", listener.local_addr()?);
        let router = axum::Router::new().fallback(program).with_state((rig.pool.clone(), note.takes));
        tokio::spawn(axum::serve(listener, router).into_future());
        let subscribers = format!("[subscribers.note]\nevent = 'bench.happened.v1'\nurl = '{url}'\n{fairness}");
        Ok(Self::Sidecar(start_relay(&std::env::current_exe()?, rig, subscribers)?))
    }

    async fn stop(self, rig: &Rig) -> anyhow::Result<()> {
        match self {
            Self::Rust(running) => running.stop().await?,
            Self::Sidecar(sidecar) => drop(sidecar.shutdown(PATIENCE).await),
        }
        let overtaken = count(rig, OVERTAKEN).await?;
        ensure!(overtaken == 0, "{overtaken} events were handled out of order");
        Ok(())
    }
}

async fn count(rig: &Rig, statement: &'static str) -> sqlx::Result<i64> {
    sqlx::query_scalar(statement).fetch_one(&rig.pool).await
}

/// Servers whose stream holds one tenant's backlog on this many keys, and then one event of another tenant and key.
async fn with_backlog(keys: i32) -> anyhow::Result<Rig> {
    let rig = Rig::start(Sync::Always).await?;
    let table = "create table handled (position bigserial, key uuid, n integer); create index on handled (n)";
    sqlx::raw_sql(table).execute(&rig.pool).await?;
    let relay = rig.relay().await?;
    for (tenant, first, last) in [("noisy", 1, BACKLOG), ("calm", 0, 0)] {
        sqlx::query(PUBLISH).bind(tenant).bind(first).bind(last).bind(keys).execute(&rig.pool).await?;
        while !rig.is_drained().await? {
            sleep(POLL).await;
        }
    }
    relay.stop().await?;
    Ok(rig)
}

/// Returns the calm event's wait in seconds, from the start of the process, and the backlog's events per second. The speed is
/// measured over the backlog's first `over`, which includes the parking.
async fn run(rig: &Rig, note: Note, window: i64, over: Duration) -> anyhow::Result<(f64, f64)> {
    let consumer = Consumer::start(rig, note, window).await?;
    let (begun, mut waited) = (Instant::now(), None);
    let (wait, speed) = loop {
        sleep(POLL).await;
        if waited.is_none() && count(rig, "select count(*) from handled where n = 0").await? > 0 {
            waited = Some(begun.elapsed());
        }
        let is_done = count(rig, "select coalesce(max(n), 0)::bigint from handled").await? == i64::from(BACKLOG);
        if let Some(wait) = waited.filter(|_| is_done || begun.elapsed() >= over) {
            let handled = count(rig, "select count(*) from handled where n > 0").await?;
            break (wait.as_secs_f64(), handled as f64 / begun.elapsed().as_secs_f64());
        }
        ensure!(begun.elapsed() < PATIENCE, "the calm event was not handled");
    };
    consumer.stop(rig).await?;
    Ok((wait, speed))
}

pub(crate) async fn measure(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    report.section(&format!("Isolation: one event behind {BACKLOG} of another key or tenant"));
    let (quick, slow) = (Note::default(), Note { takes: SLOW, ..Note::default() });
    let remote = Note { is_behind_sidecar: true, ..slow };
    let rig = with_backlog(1).await?;
    for (name, note) in [("a quick key", quick), ("a slow key", slow), ("a slow key with the sidecar", remote)] {
        let mut wait = Series::new(format!("wait behind {name}, s"));
        let [mut parked, mut unparked] =
            ["parked", "not parked"].map(|how| Series::new(format!("{name}, {how}, per second")));
        for _ in 0..runs {
            eprintln!("isolation: {name}");
            let (waited, speed) = run(&rig, note, 1_000, SPEED_OVER).await?;
            wait.push(waited);
            parked.push(speed);
            // Nothing is parked in a window without a limit.
            unparked.push(run(&rig, note, -1, SPEED_OVER).await?.1);
        }
        report.value(&wait, Goal::AtMost(5.0));
        report.ratio(&format!("speed of {name}, parked / not parked"), &parked, &unparked, Goal::AtLeast(0.5));
        report.series(&parked);
    }
    waits(report, runs, &rig, "a failing key", Note { fails: true, ..quick }).await?;
    let rig = with_backlog(BACKLOG).await?;
    waits(report, runs, &rig, "a tenant", Note { is_fair: true, ..slow }).await?;
    waits(report, runs, &rig, "a tenant with the sidecar", Note { is_fair: true, ..remote }).await?;
    not_due(report, runs).await
}

async fn waits(report: &mut Report, runs: usize, rig: &Rig, name: &str, note: Note) -> anyhow::Result<()> {
    let mut wait = Series::new(format!("wait behind {name}, s"));
    for _ in 0..runs {
        eprintln!("isolation: {name}");
        wait.push(run(rig, note, 1_000, Duration::ZERO).await?.0);
    }
    report.value(&wait, Goal::AtMost(5.0));
    Ok(())
}

/// Counts the rows that an idle service reads from the table of its parked deliveries.
async fn not_due(report: &mut Report, runs: usize) -> anyhow::Result<()> {
    // A session reports its statistics up to ten seconds late.
    const WINDOW: Duration = Duration::from_secs(15);
    let rig = Rig::start(Sync::Always).await?;
    rig.durable("bench").await?;
    let running = rig.consumer(service().subscribe(Note::default())).await?;
    sqlx::query(PARK_NOT_DUE).bind(NOT_DUE).execute(&rig.pool).await?;
    let mut read = Series::new(format!("rows read each second, of {NOT_DUE} that are parked and not due"));
    for _ in 0..runs {
        let before = count(&rig, ROWS_READ).await?;
        sleep(WINDOW).await;
        read.push((count(&rig, ROWS_READ).await? - before) as f64 / WINDOW.as_secs_f64());
    }
    report.series(&read);
    running.stop().await
}
