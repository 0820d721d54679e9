//! New migration files are invisible to cargo unless their folders are named here.
fn main() {
    println!("cargo:rerun-if-changed=bookings/migrations");
    println!("cargo:rerun-if-changed=cards/migrations");
}
