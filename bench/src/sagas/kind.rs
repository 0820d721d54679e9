//! The systems under comparison.

use serde::{Deserialize, Serialize};

/// The systems in the order of a run, which keeps those that are compared close in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Kind {
    /// The services in Rust with handlers that defer their statements
    MeshDeferred,
    /// One Restate server and an application on its Rust SDK
    RestateRust,
    /// Three services in Rust with the tables and statements of the orchestrators
    Mesh,
    /// An application on DBOS for Rust
    DbosRust,
    /// The services in Rust on a cluster of three NATS servers
    MeshThreeServers,
    /// The services in Rust with the row of stock recorded as each reservation finds it
    MeshRowsAsFound,
    /// The TypeScript services with the steps of sagas in place of subscribers
    TypescriptSteps,
    /// One Restate server and a Node.js application
    Restate,
    /// One Restate server and three Node.js services, each in its own process
    RestateThreeServices,
    /// The three services on the TypeScript library, each with its sidecar
    Typescript,
    /// The Python services with the steps of sagas in place of subscribers, and a new project's defaults
    PythonSteps,
    /// A Python application with the DBOS library
    DbosPython,
    /// The Python services with the steps of sagas, and with `batch` on their operation
    PythonBatch,
    /// A workflow on DBOS that calls two other Python services over HTTP
    DbosThreeServices,
    /// The three services on the Python library, each with its sidecar
    Python,
}

/// The code that a system runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    /// The services of `bench/lean`.
    Lean,
    /// The services of `bench/libraries`.
    Library(Language),
    /// An application of `bench/orchestrators` on Restate.
    Restate,
    /// An application of `bench/orchestrators` on DBOS.
    Dbos,
}

/// The language of a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    TypeScript,
    Python,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::MeshDeferred => "Rust with deferred writes",
            Self::RestateRust => "Restate with Rust",
            Self::Mesh => "Rust",
            Self::DbosRust => "DBOS with Rust",
            Self::MeshThreeServers => "Rust on three NATS servers",
            Self::MeshRowsAsFound => "Rust with rows as found",
            Self::TypescriptSteps => "TypeScript with saga state",
            Self::Restate => "Restate with Node.js",
            Self::RestateThreeServices => "Restate in three services",
            Self::Typescript => "TypeScript",
            Self::PythonSteps => "Python with saga state",
            Self::DbosPython => "DBOS with Python",
            Self::PythonBatch => "Python with saga state and batch",
            Self::DbosThreeServices => "DBOS in three services",
            Self::Python => "Python",
        }
    }

    /// The name of the ratio of this system's `measure` to another's.
    pub(crate) fn ratio_name(self, measure: &str, other: Self) -> String {
        format!("{measure}, {} / {}", self.name(), other.name())
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Mesh | Self::MeshDeferred | Self::MeshThreeServers | Self::MeshRowsAsFound => Family::Lean,
            Self::Typescript | Self::TypescriptSteps => Family::Library(Language::TypeScript),
            Self::Python | Self::PythonSteps | Self::PythonBatch => Family::Library(Language::Python),
            Self::Restate | Self::RestateRust | Self::RestateThreeServices => Family::Restate,
            Self::DbosPython | Self::DbosRust | Self::DbosThreeServices => Family::Dbos,
        }
    }

    /// Whether it consists of services of the mesh.
    pub(super) fn is_choreography(self) -> bool {
        matches!(self.family(), Family::Lean | Family::Library(_))
    }

    /// The environment variables that select this variant of its family's services.
    pub(super) fn switches(self) -> &'static [&'static str] {
        match self {
            Self::MeshRowsAsFound => &["LEAN_AS_FOUND"],
            Self::MeshDeferred => &["LEAN_DEFERRED"],
            Self::TypescriptSteps | Self::PythonSteps => &["LEAN_STEPS"],
            Self::PythonBatch => &["LEAN_STEPS", "LEAN_BATCH"],
            Self::Python => &["LEAN_BATCH"],
            _ => &[],
        }
    }

    /// V8 needs time to compile the hot code. The others only have to open their connections and prepare their statements.
    pub(super) fn warm_up_seconds(self) -> u32 {
        match self {
            Self::Typescript | Self::TypescriptSteps | Self::Restate | Self::RestateThreeServices => 8,
            _ => 2,
        }
    }
}
