//! The public API of each release, as code that has to compile.
//!
//! Each folder is generated from the rustdoc JSON of one release, with a module for each crate. Together they name every public path,
//! hold every function to its signature, match every struct and enum, implement every trait, and require every trait
//! implementation. An error here means that a change breaks programs written against that release: restore the item or
//! re-export it at its old path. After a release, `cargo xtask released api COMMIT` adds a folder with the checks that no
//! earlier release has.

#[rustfmt::skip]
mod release_2204bfe;
#[rustfmt::skip]
mod release_251450b;
#[rustfmt::skip]
mod release_48d61dc;
#[rustfmt::skip]
mod release_b4f7d95;
#[rustfmt::skip]
mod release_dde6a15;
#[rustfmt::skip]
mod release_f201df1;
