//! No code: gives the build of one package the third-party features of the whole workspace.
//!
//! This crate is a part of the build, and has no stable interface of its own.
//!
//! Cargo enables the features that the selected packages ask for. So `cargo run --package sagamesh-meshctl` and
//! `cargo test --workspace` would each compile their own sqlx, async-nats and hyper, because something far below those
//! differs in one feature. A build that includes this crate shares them. Only builds for development do: the feature
//! `workspace` of `meshctl` and of `notifications`, and `xtask`.
//!
//! The test `every_build_for_development_shares_its_dependencies` in `xtask` says when a dependency has to be added here.
