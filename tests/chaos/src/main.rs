//! `chaos`: injects faults into the shop and reports which guarantees held. Called by `cargo xtask chaos`.

fn main() -> std::process::ExitCode {
    chaos::main()
}
