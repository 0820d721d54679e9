//! Configures the macros of sqlx.
fn main() {
    // Cargo would not notice a new migration.
    println!("cargo:rerun-if-changed=migrations");
    // A service may check its own queries against `DATABASE_URL`, where the runtime's tables need not exist.
    if !cfg!(feature = "prepare-queries") {
        println!("cargo:rustc-env=SQLX_OFFLINE=true");
    }
}
