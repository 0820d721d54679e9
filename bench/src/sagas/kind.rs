//! The systems under comparison.

use serde::{Deserialize, Serialize};

/// The systems in the order of a run, which keeps those that are compared close in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(super) enum Kind {
    /// The mesh with all services in one NATS account; runs only when it is named
    MeshOneAccount,
    /// The mesh with the observer
    MeshObserved,
    /// The mesh without recording requests for replay; runs only when it is named
    MeshUnrecorded,
    /// The mesh with the row of stock recorded as each reservation finds it; runs only when it is named
    MeshRowsAsFound,
    /// Three services in Rust with the tables and statements of the orchestrators
    Mesh,
    /// The mesh with handlers that defer their statements
    MeshDeferred,
    /// One Restate server and an application on its Rust SDK
    RestateRust,
    /// The mesh with deferred writes on three NATS servers, as in production
    MeshCluster,
    /// Three Restate servers, which store each record twice, and the application on the Rust SDK
    RestateCluster,
    /// The TypeScript services with the steps of sagas in place of subscribers
    TypescriptSteps,
    /// The three services on the TypeScript library, each with its sidecar
    Typescript,
    /// One Restate server and a Node.js application
    Restate,
    /// The shop with all services in one NATS account; runs only when it is named
    ShopOneAccount,
    /// The shop's orders, payments and inventory, which also validate and keep a ledger
    Shop,
    /// The shop without order across replicas; runs only when it is named
    ShopUnordered,
    /// The shop with mails and observer
    ShopFull,
    /// The Python services with the steps of sagas in place of subscribers
    PythonSteps,
    /// The three services on the Python library, each with its sidecar
    Python,
    /// A Python application with the DBOS library
    DbosPython,
    /// A Node.js application with the DBOS library
    Dbos,
    /// The four statements within the request, without a saga
    Bare,
}

/// The code that a system runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    /// The services of `bench/lean`.
    Lean,
    /// The services of the example shop.
    Shop,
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
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MeshOneAccount => "mesh in one account",
            Self::MeshObserved => "mesh with observer",
            Self::MeshUnrecorded => "mesh without recorded requests",
            Self::MeshRowsAsFound => "mesh with rows as found",
            Self::Mesh => "mesh",
            Self::MeshDeferred => "mesh with deferred writes",
            Self::RestateRust => "Restate with Rust",
            Self::MeshCluster => "mesh with deferred writes and three NATS servers",
            Self::RestateCluster => "Restate with Rust on three nodes",
            Self::TypescriptSteps => "TypeScript with saga state",
            Self::Typescript => "TypeScript",
            Self::Restate => "Restate with Node.js",
            Self::ShopOneAccount => "shop in one account",
            Self::Shop => "shop",
            Self::ShopUnordered => "shop without order across replicas",
            Self::ShopFull => "shop with mails and observer",
            Self::PythonSteps => "Python with saga state",
            Self::Python => "Python",
            Self::DbosPython => "DBOS with Python",
            Self::Dbos => "DBOS with Node.js",
            Self::Bare => "no saga",
        }
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Mesh | Self::MeshOneAccount | Self::MeshObserved | Self::MeshUnrecorded => Family::Lean,
            Self::MeshDeferred | Self::MeshCluster | Self::MeshRowsAsFound => Family::Lean,
            Self::Shop | Self::ShopOneAccount | Self::ShopUnordered | Self::ShopFull => Family::Shop,
            Self::Typescript | Self::TypescriptSteps => Family::Library(Language::TypeScript),
            Self::Python | Self::PythonSteps => Family::Library(Language::Python),
            Self::Restate | Self::RestateRust | Self::RestateCluster => Family::Orchestrator,
            Self::Dbos | Self::DbosPython | Self::Bare => Family::Orchestrator,
        }
    }

    /// Whether it consists of services of the mesh.
    pub(super) fn is_choreography(self) -> bool {
        self.family() != Family::Orchestrator
    }

    /// The environment variable that selects this variant of its family's services.
    pub(super) fn switch(self) -> Option<&'static str> {
        match self {
            Self::MeshUnrecorded => Some("LEAN_UNRECORDED"),
            Self::MeshRowsAsFound => Some("LEAN_AS_FOUND"),
            Self::MeshDeferred | Self::MeshCluster => Some("LEAN_DEFERRED"),
            Self::TypescriptSteps | Self::PythonSteps => Some("LEAN_STEPS"),
            _ => None,
        }
    }

    /// The system from which it leaves one feature out, to show what that costs.
    pub(super) fn variant_of(self) -> Option<Self> {
        match self {
            Self::MeshOneAccount | Self::MeshUnrecorded => Some(Self::Mesh),
            Self::ShopOneAccount | Self::ShopUnordered => Some(Self::Shop),
            _ => None,
        }
    }
}
