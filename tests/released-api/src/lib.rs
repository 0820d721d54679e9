//! The public API of the last release, as code that has to compile.
//!
//! Each module is generated from the rustdoc JSON of one crate of that release. It names every public path, holds every
//! function to its signature, matches every struct and enum, implements every trait, and requires every trait
//! implementation. An error here means that a change breaks programs written against the release: restore the item or
//! re-export it at its old path. After a release, `cargo xtask released api COMMIT` writes the modules anew.

#[rustfmt::skip]
mod envelope;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod events;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod inventory;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod loyalty;
#[rustfmt::skip]
mod mesh;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod meshctl;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod notifications;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod orders;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod payments;
#[cfg(feature = "all")]
#[rustfmt::skip]
mod testkit;
