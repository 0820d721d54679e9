//! Sets resource limits on a running process. They need no privileges and no tools, but only Linux has the call.

use std::collections::BTreeSet;

use rustix::process::Resource;

use super::ChildProcess;
use crate::error::{Error, Result};

impl ChildProcess {
    /// Makes every file write of the process fail, including to its log, as on a broken or full disk. `false` removes the
    /// limit. Sockets are unaffected.
    ///
    /// # Errors
    /// [`Error::Io`] when the process is gone, and [`Error::Unavailable`] on another system than Linux.
    pub fn fail_writes(&self, fail: bool) -> Result<()> {
        // A file size limit of zero.
        self.limit(Resource::Fsize, fail.then_some(0))
    }

    /// Prevents the process from opening more files or connections. `false` restores the previous limit.
    ///
    /// # Errors
    /// [`Error::Io`] when the process is gone, and [`Error::Unavailable`] on another system than Linux.
    pub fn limit_files(&self, limited: bool) -> Result<()> {
        let first_free = || {
            let open: BTreeSet<u64> = std::fs::read_dir(format!("/proc/{}/fd", self.pid()))?
                .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
                .collect();
            Ok((0..).zip(&open).take_while(|(number, open)| number == *open).count() as u64)
        };
        // A new descriptor gets the lowest free number.
        let most = (limited && cfg!(target_os = "linux")).then(first_free).transpose();
        self.limit(Resource::Nofile, most.map_err(Error::io(format!("count the files of {}", self.name)))?)
    }

    /// Prevents the process from getting more memory, which kills most programs. `false` restores the previous limit.
    ///
    /// # Errors
    /// [`Error::Io`] when the process is gone, and [`Error::Unavailable`] on another system than Linux.
    pub fn limit_memory(&self, limited: bool) -> Result<()> {
        // Linux treats a limit of zero as unlimited.
        self.limit(Resource::Data, limited.then_some(1))
    }

    /// Sets a limit. `None` restores that of this process, which its children inherit.
    #[cfg(target_os = "linux")]
    fn limit(&self, resource: Resource, most: Option<u64>) -> Result<()> {
        use rustix::process::{Rlimit, getrlimit, prlimit};

        let own = getrlimit(resource);
        let limit = Rlimit { current: most.or(own.current), maximum: own.maximum };
        let attempt = Error::io(format!("limit {}", self.name));
        prlimit(Some(self.pid), resource, limit).map(drop).map_err(|error| attempt(error.into()))
    }

    #[cfg(not(target_os = "linux"))]
    fn limit(&self, _resource: Resource, _most: Option<u64>) -> Result<()> {
        Err(Error::Unavailable(format!("cannot limit {}: only Linux can limit a running process", self.name)))
    }
}
