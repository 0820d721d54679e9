//! Tells the code whether it is compiled from a registry's package, whose projects then depend on that registry too.
fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    // `cargo package` leaves the original manifest under this name.
    if std::path::Path::new("Cargo.toml.orig").exists() {
        println!("cargo:rustc-env=SAGAMESH_PUBLISHED=1");
    }
}
