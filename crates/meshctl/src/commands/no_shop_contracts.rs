//! Replaces `shop_contracts` in a build without the shop, which has no event types to compare with.

use super::graph::Finding;
use crate::project::contracts::folder::ContractFolder;

pub(super) fn check_sources(_: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
    Ok(Vec::new())
}
