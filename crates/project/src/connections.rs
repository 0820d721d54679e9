//! Divides the `connections` of a service in `mesh.toml` among the pools of one replica.

use std::ops::RangeInclusive;

use crate::Service;

/// The runtime's connections beside its pool: four of the relay, and the sentinel's.
const BESIDE_RUNTIME_POOL: u32 = 5;
/// Beside the smallest pool, the relay has only three.
const BESIDE_SMALLEST_POOL: u32 = 4;
/// The connection on which a library probes the database.
const BESIDE_LIBRARY_POOL: u32 = 1;
const RUNTIME_POOL_MIN: u32 = 3;
const LIBRARY_POOL_MIN: u32 = 2;
const TOTAL_MAX: u32 = 1000;
/// The size of either pool in a service without `connections`.
const DEFAULT_POOL: u32 = 16;

/// The sizes of one replica's pools.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pools {
    /// The pool of a Rust service, or of a sidecar.
    pub runtime: u32,
    /// The pool that a library makes for its program.
    pub library: Option<u32>,
}

impl Pools {
    /// The variable that the libraries read. It lacks the prefix `MESH_`, because the runtime refuses unknown variables with that.
    pub const LIBRARY_VARIABLE: &str = "SAGAMESH_POOL_SIZE";

    /// The totals that can be divided.
    pub(crate) fn totals(has_library: bool) -> RangeInclusive<u32> {
        let of_library = if has_library { LIBRARY_POOL_MIN + BESIDE_LIBRARY_POOL } else { 0 };
        RUNTIME_POOL_MIN + BESIDE_RUNTIME_POOL + of_library..=TOTAL_MAX
    }

    /// `None` for a total outside [`Pools::totals`].
    pub(crate) fn of(total: u32, has_library: bool) -> Option<Self> {
        Self::totals(has_library).contains(&total).then(|| {
            if !has_library {
                return Self { runtime: total - BESIDE_RUNTIME_POOL, library: None };
            }
            // Handlers run on the library's connections, so it gets all that the sidecar can spare.
            let runtime = ((total - BESIDE_RUNTIME_POOL - BESIDE_LIBRARY_POOL) / 3).max(RUNTIME_POOL_MIN);
            let beside = if runtime == RUNTIME_POOL_MIN { BESIDE_SMALLEST_POOL } else { BESIDE_RUNTIME_POOL };
            Self { runtime, library: Some(total - runtime - beside - BESIDE_LIBRARY_POOL) }
        })
    }

    /// The variables that give the pools these sizes.
    pub fn variables(self) -> impl Iterator<Item = (&'static str, String)> {
        let library = self.library.map(|size| (Self::LIBRARY_VARIABLE, size.to_string()));
        [("MESH_DATABASE_CONNECTIONS_MAX", self.runtime.to_string())].into_iter().chain(library)
    }
}

impl Service {
    /// An upper bound of the database connections that one replica opens with its sidecar.
    pub fn connections_max(&self) -> u32 {
        if !self.database {
            return 0;
        }
        let defaults = Pools { runtime: DEFAULT_POOL, library: self.describe.as_ref().map(|_| DEFAULT_POOL) };
        let Pools { runtime, library } = self.pools.unwrap_or(defaults);
        runtime + BESIDE_RUNTIME_POOL + library.map_or(0, |pool| pool + BESIDE_LIBRARY_POOL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pools_and_the_connections_beside_them_add_up_to_the_total() {
        assert_eq!(Pools::of(13, false), Some(Pools { runtime: 8, library: None }));
        assert_eq!(Pools::of(13, true), Some(Pools { runtime: 3, library: Some(5) }));
        assert_eq!(Pools::of(36, true), Some(Pools { runtime: 10, library: Some(20) }));
        assert_eq!([Pools::of(7, false), Pools::of(10, true), Pools::of(1001, false)], [None; 3]);
    }
}
