//! Kills every service between an effect and its acknowledgement. `e2e/kills.rs` does so at the other fail-points.

use std::collections::BTreeSet;
use std::path::PathBuf;

use acceptance::shop::Workload;
use anyhow::{Result, ensure};

use crate::bed::{run, shop};
use crate::sweep::{
    AROUND_A_DELIVERY, AROUND_A_REQUEST_OR_A_PUBLISH, BEFORE_AN_ACKNOWLEDGEMENT, DEAD_LETTER, DELETE, REDRIVE,
    REPUBLISH, sweep,
};

#[test]
fn a_kill_before_an_acknowledgement_loses_nothing_and_repeats_nothing() -> Result<()> {
    run(async {
        let shop = shop("kills").expiring_leases().start().await?;
        sweep(&shop, &Workload::prepare(&shop).await?, BEFORE_AN_ACKNOWLEDGEMENT).await?;
        shop.finish().await
    })
}

#[test]
fn every_fail_point_of_the_runtime_is_in_the_sweep() -> Result<()> {
    let mut sources = vec![PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/mesh/src"))];
    let mut found = BTreeSet::new();
    while let Some(path) = sources.pop() {
        if path.is_dir() {
            sources.extend(std::fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
            continue;
        }
        let text = std::fs::read_to_string(&path)?;
        let hits = text.split("failpoints::hit(\"").skip(1);
        found.extend(hits.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
    }
    let others = [REDRIVE, REPUBLISH, DELETE, DEAD_LETTER];
    let swept = [BEFORE_AN_ACKNOWLEDGEMENT, AROUND_A_REQUEST_OR_A_PUBLISH, AROUND_A_DELIVERY, &others].concat();
    let swept: BTreeSet<String> = swept.into_iter().map(str::to_owned).collect();
    ensure!(found == swept, "the runtime has {found:?}, the sweep covers {swept:?}");
    Ok(())
}
