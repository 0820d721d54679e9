//! Chooses the rows that the flows need: first enough of them, and then no more than that.
//!
//! Copying a large table for an experiment is slow. So the first experiments take the rows that share a value with the flows, then
//! those that share one with these, and so on. Whole tables follow only if that is not enough.

use std::collections::BTreeSet;

use capture::{Flow, state};
use envelope::json::Json;

use super::bench::{Bench, name_of};
use super::pool::{Choice, SMALL};
use super::{NotTheSame, ROWS_MAX, halving};
use crate::rows::leaves;

/// How many joins away from the flows' own values rows are looked for.
const JOINS_MAX: usize = 4;

/// The position of a row's pool among [`Bench::pools`], and its number there.
type RowId = (usize, i64);

/// Leaves the needed rows chosen, and those that were `needed_before`. The last experiment has run on them.
pub(super) async fn find(
    bench: &mut Bench<'_>,
    flows: &[Flow],
    needed_before: &BTreeSet<String>,
) -> anyhow::Result<()> {
    choose_needed_before(bench, needed_before).await?;
    let mut needed = chosen(bench);
    let is_enough = bench.gives_the_result(flows).await? || choose_related(bench, flows).await?;
    let related = Vec::from_iter(chosen(bench).difference(&needed).copied());
    if !is_enough {
        for pool in choose_whole_tables(bench, flows).await?.into_iter().rev() {
            let room = ROWS_MAX.saturating_sub(needed.len());
            needed.extend(reduce_table(bench, flows, pool, room).await?);
            check_limit(bench, &needed)?;
        }
    }

    let suffices = async |kept: &[usize], from: usize| {
        bench.show(format_args!("narrowing down {} rows", related.len()));
        choose(bench, needed.iter().chain(kept.iter().map(|index| &related[*index])).chain(&related[from..]));
        bench.gives_the_result(flows).await
    };
    let kept = halving::needed(related.len(), ROWS_MAX.saturating_sub(needed.len()), suffices).await?;
    needed.extend(kept.into_iter().map(|index| related[index]));
    check_limit(bench, &needed)?;
    choose(bench, &needed);
    if bench.gives_the_result(flows).await? {
        return Ok(());
    }
    Err(NotTheSame("the same rows give different results".to_owned()).into())
}

fn chosen(bench: &mut Bench<'_>) -> BTreeSet<RowId> {
    let pools = bench.pools().into_iter().enumerate();
    pools.flat_map(|(index, pool)| pool.chosen.rows.iter().map(move |number| (index, *number))).collect()
}

fn choose<'a>(bench: &mut Bench<'_>, rows: impl IntoIterator<Item = &'a RowId>) {
    let mut pools = bench.pools();
    pools.iter_mut().for_each(|pool| pool.chosen = Choice::default());
    for (pool, number) in rows {
        pools[*pool].chosen.rows.insert(*number);
    }
}

async fn choose_needed_before(bench: &mut Bench<'_>, rows: &BTreeSet<String>) -> sqlx::Result<()> {
    for (service, store) in bench.stores() {
        for pool in &mut store.pools {
            let start = format!("{} ", name_of(service, pool));
            let digests = Vec::from_iter(rows.iter().filter_map(|row| row.strip_prefix(&start)));
            pool.chosen = Choice { rows: pool.with_digests(&mut store.db, &digests).await?, from: None };
        }
    }
    Ok(())
}

/// Returns whether the rows that the flows' values lead to are enough.
async fn choose_related(bench: &mut Bench<'_>, flows: &[Flow]) -> anyhow::Result<bool> {
    let mut values = values_of(flows);
    let mut seen = BTreeSet::new();
    for _ in 0..=JOINS_MAX {
        bench.show("looking for the rows that share values with the flows");
        values.retain(|value| !value.contains('\0') && seen.insert(value.clone()));
        let mut further = Vec::new();
        for store in bench.stores().values_mut() {
            for pool in &mut store.pools {
                further.extend(pool.choose_matches(&mut store.db, &values).await?);
            }
        }
        if further.is_empty() {
            break;
        }
        if bench.gives_the_result(flows).await? {
            return Ok(true);
        }
        values = further;
    }
    Ok(false)
}

/// The keys of the flows, and the texts and numbers in their events, requests and writes.
fn values_of(flows: &[Flow]) -> Vec<String> {
    let events = Vec::from_iter(flows.iter().flat_map(|flow| &flow.events));
    let bodies = events.iter().filter_map(|event| Json::parse(&event.raw().body).ok());
    let states = flows.iter().flat_map(|flow| flow.states.values()).map(state::to_json);
    let values = bodies.chain(states).flat_map(|json| leaves(&json).into_values()).filter_map(|value| match value {
        Json::String(text) | Json::Number(text) => Some(text),
        _ => None,
    });
    values.chain(events.iter().map(|event| event.metadata().key.clone())).collect()
}

/// Adds all small tables, and then the others from the smallest on, until they are enough. Returns their pools in that order.
async fn choose_whole_tables(bench: &mut Bench<'_>, flows: &[Flow]) -> anyhow::Result<Vec<usize>> {
    let mut sizes = Vec::from_iter(bench.pools().iter().map(|pool| pool.count).zip(0..));
    sizes.sort_unstable();
    let mut whole = Vec::new();
    for tables in sizes.chunk_by(|_, (size, _)| *size <= SMALL) {
        bench.show("trying whole tables");
        for (_, pool) in tables {
            bench.pools()[*pool].chosen.from = Some(0);
            whole.push(*pool);
        }
        if bench.gives_the_result(flows).await? {
            return Ok(whole);
        }
    }
    Err(NotTheSame("not even all of them give it twice".to_owned()).into())
}

/// Leaves only the needed rows of a whole table chosen, besides those that were chosen singly. Returns them, or more than `most`.
async fn reduce_table(bench: &mut Bench<'_>, flows: &[Flow], index: usize, most: usize) -> anyhow::Result<Vec<RowId>> {
    let pool = bench.pools().remove(index);
    let single = pool.chosen.rows.clone();
    let count = usize::try_from(pool.count)?;
    let table = pool.table.name.clone();
    let numbers = |positions: &[usize]| Vec::from_iter(positions.iter().map(|position| *position as i64));
    let suffices = async |kept: &[usize], from: usize| {
        bench.show(format_args!("narrowing down {table}, at row {from} of {count}"));
        let rows = single.iter().copied().chain(numbers(kept)).collect();
        bench.pools()[index].chosen = Choice { rows, from: Some(from as i64) };
        bench.gives_the_result(flows).await
    };
    let needed = numbers(&halving::needed(count, most, suffices).await?);
    bench.pools()[index].chosen =
        Choice { rows: single.into_iter().chain(needed.iter().copied()).collect(), from: None };
    Ok(needed.into_iter().map(|number| (index, number)).collect())
}

fn check_limit(bench: &mut Bench<'_>, needed: &BTreeSet<RowId>) -> anyhow::Result<()> {
    let pools = bench.pools().into_iter().enumerate();
    let largest = pools.max_by_key(|(index, _)| needed.iter().filter(|(pool, _)| pool == index).count());
    match largest.filter(|_| needed.len() > ROWS_MAX) {
        Some((_, pool)) => anyhow::bail!(
            "the result depends on more than the limit of {ROWS_MAX} rows, most of them in the table {}, as a sum over a table does",
            pool.table.name
        ),
        None => Ok(()),
    }
}
