//! Gives a replay its captured rows: the first ones before the flow, and the changes of others around each step.
//!
//! A race is repeated with a second transaction. That holds the concurrent writes until the handler waits for one of its locks. So a
//! plain read finds the old row, as in production, while a fix that locks the row, or checks it in its update, finds the new one.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use anyhow::Context;
use futures_util::future::BoxFuture;
use serde_json::json;
use sqlx::{Connection, PgConnection, PgPool};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::layout::{Layout, Row, to_text, upsert_all};
use super::plan::{Change, StepPlan, plan};
use super::step::RecordedStep;
use super::{CapturedRows, Table};

const POLL: Duration = Duration::from_millis(5);

/// One row after one step.
struct RowAfterStep {
    captured: Option<Row>,
    replayed: Option<Row>,
}

/// The outcomes of each table and row id, by the time of their step in production.
type Outcomes = HashMap<(&'static str, String), BTreeMap<i64, RowAfterStep>>;

/// Remembers what the replayed flows have written, so that the rows of a later flow do not undo a fix.
#[derive(Default)]
pub(crate) struct Restorer {
    outcomes: Mutex<Outcomes>,
}

impl Restorer {
    /// Loads the rows that a flow begins with, and stores the plan of each step that is not in the `past`.
    pub(in crate::admin::replay) async fn import(
        &self,
        pool: &PgPool,
        tables: &[Table],
        mut captured: Vec<CapturedRows>,
        past: &[Uuid],
    ) -> anyhow::Result<()> {
        // A table that could not be exported may not even exist.
        captured.retain(|table| !table.is_incomplete || !table.rows.is_empty() || table.steps.is_some());
        if captured.is_empty() {
            return Ok(());
        }
        let db = &mut connect(pool).await?;
        let outcomes = self.outcomes.lock().await;
        let mut layouts = Vec::new();
        let mut first_rows = Vec::new();
        let mut plans: BTreeMap<(Uuid, String), BTreeMap<&str, StepPlan>> = BTreeMap::new();
        for mut table in captured {
            let layout = layout_of(db, tables, &table.table).await?;
            table.drop_recorded_rows(&layout);
            let mut steps = table.steps.unwrap_or_default();
            steps.retain(|step| !past.contains(&step.event_id));
            steps.sort_by_key(|step| step.at);
            let planned = plan(&layout, &steps);
            remove_rows_of_other_flows(db, &layout, &outcomes, &steps, &planned).await?;
            for (step, plan) in steps.into_iter().zip(planned) {
                table
                    .rows
                    .extend(plan.first_found.iter().filter_map(|row| keeping_fixes(&layout, &outcomes, row, step.at)));
                if !table.is_undisturbed {
                    plans.entry((step.event_id, step.handler)).or_default().insert(layout.name, plan);
                }
            }
            layouts.push(layout);
            first_rows.push(table.rows);
        }
        upsert_all(db, &layouts.iter().zip(first_rows).collect::<Vec<_>>()).await?;
        for ((event_id, handler), by_table) in plans {
            // A sandbox records nothing, so the table is free for the plans. There they outlast the kill of a mutated replay.
            let insert = sqlx::query!(
                "insert into mesh.found_rows (event_id, handler, tables) values ($1, $2, $3) on conflict do nothing",
                event_id,
                handler,
                serde_json::to_string(&by_table)?
            );
            insert.execute(&mut *db).await?;
        }
        Ok(())
    }

    /// Runs the step of `handler` for an event. Only its first run gets the changes of others.
    pub(in crate::admin::replay) async fn around<T>(
        &self,
        pool: &PgPool,
        tables: &[Table],
        (event_id, handler): (Uuid, &str),
        step: BoxFuture<'_, anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let take = sqlx::query_scalar!(
            r#"delete from mesh.found_rows where event_id = $1 and handler = $2 returning tables as "plans!""#,
            event_id,
            handler
        );
        let Some(stored) = take.fetch_optional(pool).await? else { return step.await };
        let db = &mut connect(pool).await?;
        let mut plans = Vec::new();
        for (name, plan) in serde_json::from_str::<BTreeMap<String, StepPlan>>(&stored)? {
            plans.push((layout_of(db, tables, &name).await?, plan));
        }
        apply(db, &plans, |plan| &plan.before).await?;
        for (layout, plan) in &plans {
            layout.set_next_ids(db, &plan.inserted).await?;
        }
        let has_raced = plans.iter().any(|(_, plan)| !plan.concurrent.is_empty());
        let result = if has_raced { race(db, &plans, step).await } else { step.await };
        let mut outcomes = self.outcomes.lock().await;
        for (layout, plan) in plans {
            layout.set_next_ids(db, &[]).await?;
            for (id, captured) in plan.left {
                let replayed = layout.select(db, &id).await?.pop();
                outcomes.entry((layout.name, id)).or_default().insert(plan.at, RowAfterStep { captured, replayed });
            }
        }
        result
    }
}

/// A connection that bypasses triggers and foreign keys, if the role may do so: captured rows already show what the triggers did,
/// and their parents need not be captured. It leaves the pool, because the handler may need all connections of a small one.
async fn connect(pool: &PgPool) -> sqlx::Result<PgConnection> {
    let mut db = pool.acquire().await?.detach();
    sqlx::query!(
        "do $$ begin set session_replication_role = replica; exception when insufficient_privilege then end $$"
    )
    .execute(&mut db)
    .await?;
    // A service that runs as a second role is subject to row security. A sandbox lets it load the rows as their owner.
    let as_owner = "select set_config('role', pg_get_userbyid(datdba), false) from pg_database
                    where datname = current_database() and pg_has_role(datdba, 'member') and not pg_has_role(datdba, 'usage')";
    sqlx::raw_sql(as_owner).execute(&mut db).await?;
    Ok(db)
}

async fn layout_of(db: &mut PgConnection, tables: &[Table], name: &str) -> anyhow::Result<Layout> {
    let table = tables.iter().find(|table| table.name == name);
    let table = table.with_context(|| format!("it does not register the table {name:?} with `capture`"))?;
    Layout::read(db, table.name).await.with_context(|| format!("table {name}"))
}

/// The row that a step found at the time `at`, with what the replay of an earlier step has written differently.
fn keeping_fixes(layout: &Layout, outcomes: &Outcomes, found: &Row, at: i64) -> Option<Row> {
    let id = layout.id(found);
    let earlier = outcomes.get(&(layout.name, id.clone())).and_then(|by_time| by_time.range(..at).next_back());
    let Some((_, RowAfterStep { captured, replayed })) = earlier else { return Some(found.clone()) };
    Change { id, old: captured.clone(), new: Some(found.clone()) }.applied_to(replayed.as_ref(), layout)
}

/// Deletes the rows that other flows had in production, and that this one looked for in vain.
async fn remove_rows_of_other_flows(
    db: &mut PgConnection,
    layout: &Layout,
    outcomes: &Outcomes,
    steps: &[RecordedStep],
    plans: &[StepPlan],
) -> anyhow::Result<()> {
    let found: Vec<String> = plans.iter().flat_map(|plan| &plan.first_found).map(|row| layout.id(row)).collect();
    for step in steps {
        let Some(keys) = &step.keys else { continue };
        for row in layout.select(db, &to_text(&json!(keys))).await? {
            let id = layout.id(&row);
            let last = outcomes.get(&(layout.name, id.clone())).and_then(BTreeMap::last_key_value);
            if last.is_some_and(|(_, outcome)| outcome.captured.is_some())
                && !found.contains(&id)
                && let Err(error) = layout.delete(db, &row).await
            {
                tracing::warn!(table = layout.name, %error, "a row of another flow stays in the replay");
            }
        }
    }
    Ok(())
}

async fn apply(
    db: &mut PgConnection,
    plans: &[(Layout, StepPlan)],
    changes: fn(&StepPlan) -> &[Change],
) -> anyhow::Result<()> {
    let mut upserts = Vec::new();
    for (layout, plan) in plans {
        let mut rows = Vec::new();
        for change in changes(plan) {
            let current = layout.select(db, &change.id).await?.pop();
            match (change.applied_to(current.as_ref(), layout), current) {
                (Some(row), _) => rows.push(row),
                (None, Some(row)) => layout.delete(db, &row).await?,
                (None, None) => {}
            }
        }
        upserts.push((layout, rows));
    }
    upsert_all(db, &upserts).await.context("the captured rows cannot be restored")
}

/// Runs a step beside a transaction with the concurrent writes.
async fn race<T>(
    db: &mut PgConnection,
    plans: &[(Layout, StepPlan)],
    step: BoxFuture<'_, anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut rival = db.begin().await?;
    apply(&mut rival, plans, |plan| &plan.concurrent).await?;
    // A fix may lock a row that nobody writes, such as the parent of those that it counts. The rival would then hold that lock.
    for (layout, plan) in plans {
        layout.lock(&mut rival, &plan.only_read).await?;
    }
    let ended = CancellationToken::new();
    let run = async {
        let result = step.await;
        ended.cancel();
        result
    };
    let commit = async {
        while !ended.is_cancelled() && !blocks_another(&mut rival).await? {
            tokio::time::sleep(POLL).await;
        }
        rival.commit().await
    };
    let (result, committed) = tokio::join!(run, commit);
    committed?;
    result
}

async fn blocks_another(db: &mut PgConnection) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar!(
        r#"select exists (select from pg_locks where not granted and pg_backend_pid() = any (pg_blocking_pids(pid))) as "blocks!""#
    );
    select.fetch_one(db).await
}
