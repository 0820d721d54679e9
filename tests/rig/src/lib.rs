//! The rig for tests that use `meshctl` on a project, as a developer would.
//!
//! A [`Project`] is a folder in which a test edits files and runs commands. A [`Dev`] is a run of `meshctl dev` on a project, which
//! ends with the test. Every step panics when it fails. `tests/billing/tests/project.rs` is a short test that uses both.
//!
//! Unlike `testkit`, this crate is not published, so it may know the layout of this repository.

pub mod browser;
mod command;
mod dev;
pub mod http;
pub mod library;
pub mod observer;
pub mod open_loop;
pub mod page;
pub mod playwright;
mod project;
mod sql;
pub mod tour;
pub mod travel;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

pub use self::command::{Arguments, Ran, expect, json_in, last_built, meshctl_program, run, until_printed};
pub use self::dev::Dev;
pub use self::project::{Project, SECRET};
pub use self::sql::{execute, until};

/// The timeout of every wait. Only a failing test reaches it.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// A file or folder of this repository.
pub fn checkout(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap().join(name).components().collect()
}

/// One field of each item of a list.
pub fn each<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}
