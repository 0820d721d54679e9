//! Replaces `shop` in a build without that feature.

pub(crate) mod demo_data {
    pub(crate) async fn fill_running(_: crate::target::Target) -> anyhow::Result<()> {
        Ok(())
    }
}
