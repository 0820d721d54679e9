//! Replaces `shop` in a build without that feature.

/// The data of the shop's demo, of which this build has none.
pub mod demo_data {
    /// Does nothing.
    pub async fn fill_running(_: client::target::Target) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The shop's services, of which this build has none.
pub mod services {
    /// Always `None`.
    pub async fn run_if_asked() -> Option<std::process::ExitCode> {
        None
    }
}

pub(crate) mod contracts {
    use authoring::graph::Finding;
    use project::contracts::folder::ContractFolder;

    /// Finds nothing, because this build has no event types to compare with.
    pub(crate) fn check_sources(_: &[ContractFolder]) -> anyhow::Result<Vec<Finding>> {
        Ok(Vec::new())
    }
}
