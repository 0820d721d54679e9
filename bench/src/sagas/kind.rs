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
    /// The services in Rust with the row of stock recorded as each reservation finds it; runs only when it is named
    MeshRowsAsFound,
    /// The TypeScript services with the steps of sagas in place of subscribers
    TypescriptSteps,
    /// One Restate server and a Node.js application
    Restate,
    /// The three services on the TypeScript library, each with its sidecar
    Typescript,
    /// The Python services with the steps of sagas in place of subscribers, and a new project's defaults
    PythonSteps,
    /// A Python application with the DBOS library
    DbosPython,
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
    /// An application of `bench/orchestrators`.
    Orchestrator,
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
            Self::MeshRowsAsFound => "Rust with rows as found",
            Self::TypescriptSteps => "TypeScript with saga state",
            Self::Restate => "Restate with Node.js",
            Self::Typescript => "TypeScript",
            Self::PythonSteps => "Python with saga state",
            Self::DbosPython => "DBOS with Python",
            Self::Python => "Python",
        }
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Mesh | Self::MeshDeferred | Self::MeshRowsAsFound => Family::Lean,
            Self::Typescript | Self::TypescriptSteps => Family::Library(Language::TypeScript),
            Self::Python | Self::PythonSteps => Family::Library(Language::Python),
            Self::Restate | Self::RestateRust | Self::DbosPython => Family::Orchestrator,
        }
    }

    /// Whether it consists of services of the mesh.
    pub(super) fn is_choreography(self) -> bool {
        self.family() != Family::Orchestrator
    }

    /// The environment variable that selects this variant of its family's services.
    pub(super) fn switch(self) -> Option<&'static str> {
        match self {
            Self::MeshRowsAsFound => Some("LEAN_AS_FOUND"),
            Self::MeshDeferred => Some("LEAN_DEFERRED"),
            Self::TypescriptSteps | Self::PythonSteps => Some("LEAN_STEPS"),
            _ => None,
        }
    }

    /// V8 needs time to compile the hot code. The others only have to open their connections and prepare their statements.
    pub(super) fn warm_up_seconds(self) -> u32 {
        match self {
            Self::Typescript | Self::TypescriptSteps | Self::Restate => 8,
            _ => 2,
        }
    }
}
