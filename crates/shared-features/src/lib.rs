//! No code: gives the build of one package the third-party features of the whole workspace.
//!
//! Cargo enables the features that the selected packages ask for. So `cargo run --package meshctl` and
//! `cargo test --workspace` would each compile their own sqlx, async-nats and hyper, because something far below those
//! differs in one feature. A build that includes this crate shares them. Only builds for development do: the feature
//! `workspace` of `meshctl` and of `notifications`, and `xtask`.
//!
//! The test `every_build_for_development_shares_its_dependencies` in `xtask` says when a dependency has to be added here.

use axum as _;
use either as _;
use hdrhistogram as _;
use hyper_util as _;
use jsonschema as _;
use lettre as _;
use metrics_exporter_prometheus as _;
use opentelemetry as _;
use opentelemetry_otlp as _;
use opentelemetry_sdk as _;
use proc_macro2 as _;
use quote as _;
use reqwest as _;
use schemars as _;
use sha2 as _;
use simdutf8 as _;
use sqlx_core as _;
use tokio_util as _;
use tracing_subscriber as _;
use utoipa as _;
use uuid as _;
use zerocopy as _;
