//! Replaces `shop` in a build without that feature.

/// The data of the shop's demo, of which this build has none.
pub mod demo_data {
    /// Does nothing.
    pub async fn fill_running(_: crate::target::Target) -> anyhow::Result<()> {
        Ok(())
    }
}
