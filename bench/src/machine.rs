//! Describes the machine and the server versions, without which the figures mean nothing.

use std::fmt;

use anyhow::Context;
use sagamesh_testkit::install;

/// The machine and the servers on it.
#[derive(Debug)]
pub(crate) struct Machine {
    cores: usize,
    processor: String,
    memory_gib: u64,
    kernel: String,
    postgres: String,
    nats_server: String,
}

impl Machine {
    /// The current machine, with the server versions that a run would start.
    pub(crate) async fn this() -> anyhow::Result<Self> {
        let memory: u64 = field("/proc/meminfo", "MemTotal")?.trim_end_matches(" kB").parse()?;
        let kernel = read("/proc/sys/kernel/osrelease")?;
        Ok(Self {
            cores: std::thread::available_parallelism()?.get(),
            processor: field("/proc/cpuinfo", "model name")?,
            memory_gib: memory.div_ceil(1_024 * 1_024),
            kernel: kernel.trim().split('-').next().unwrap_or_default().to_owned(),
            postgres: install::postgres().await?.version.to_string(),
            nats_server: install::nats_server().await?.version.to_string(),
        })
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cores, processor, memory_gib, kernel, postgres, nats_server } = self;
        write!(
            out,
            "{cores} cores of {processor}, {memory_gib} GiB, Linux {kernel}; PostgreSQL {postgres}, nats-server {nats_server}"
        )
    }
}

/// The value of the line `name : value` in a `/proc` file.
fn field(path: &str, name: &str) -> anyhow::Result<String> {
    let text = read(path)?;
    let value = text.lines().filter_map(|line| line.split_once(':')).find(|(field, _)| field.trim() == name);
    Ok(value.with_context(|| format!("{path} has no {name}"))?.1.trim().to_owned())
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))
}
