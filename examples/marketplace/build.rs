//! Makes cargo rebuild when a migration is added; it would not notice a new file otherwise.
fn main() {
    println!("cargo:rerun-if-changed=services/sellers/migrations");
}
