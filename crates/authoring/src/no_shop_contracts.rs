//! Replaces `shop_contracts` in a build without the shop, which has no event types to compare with.

use project::contracts::folder::ContractFolder;

use crate::graph::Finding;

pub(crate) fn check_sources(_: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
    Ok(Vec::new())
}
