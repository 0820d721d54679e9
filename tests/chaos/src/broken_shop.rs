//! The shop's services in one binary, built with the mutation that `MESH_BROKEN` selects.

fn main() -> std::process::ExitCode {
    acceptance::program::main()
}
