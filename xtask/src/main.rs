//! Housekeeping that needs an `if`: what the repository promises about itself, and what is generated in it.

mod bench;
mod chaos;
mod ci;
mod cluster;
mod dist;
mod image;
mod released;
mod schemas;
mod sqlx_prepare;
mod tidy;
mod tree;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use shared_features as _;

/// Housekeeping of the repository
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Check dependencies, module layers, sizes, words, SQL and documents; a test does the same
    Tidy(tidy::Tidy),
    /// Write the query metadata that builds without a database rely on, from the migrations
    SqlxPrepare(sqlx_prepare::SqlxPrepare),
    /// Write what is generated from the contracts and from the runtime's definitions, and release new contracts
    Schemas(schemas::Schemas),
    /// Inject seeded faults into the running shop, and check every guarantee
    Chaos(chaos::Chaos),
    /// Measure the mesh against its limits, the textbook and others
    Bench(bench::Bench),
    /// Build the images of the services and of `meshctl`, as the charts expect them
    Image(image::Image),
    /// Run the commands of docs/install.md on a real one-node Kubernetes, in namespaces of its own
    Cluster(cluster::Cluster),
    /// Build the release archive: programs, charts, completions, licence and library sources
    Dist(dist::Dist),
    /// Record the public API or the stored data of a release, which later commits are checked against
    Released(released::Released),
    /// Lint and type-check the observer's JavaScript
    Scripts,
    /// Run clippy, the checks of the JavaScript and that of the query metadata
    Lint {
        /// Leave out clippy for the whole workspace, because the build runs it
        #[arg(long)]
        build_lints: bool,
    },
    /// Run the tests of `cargo test --workspace`, with test programs side by side, and print each program's time
    Test,
    /// Everything that continuous integration checks, in its order
    Ci {
        /// As for `lint`
        #[arg(long)]
        build_lints: bool,
    },
}

#[cfg(test)]
mod tests;

fn main() -> ExitCode {
    let exit_code = |passed| if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    let ended = match Cli::parse().verb {
        Verb::Tidy(tidy) => tidy.run().map(|()| ExitCode::SUCCESS),
        Verb::SqlxPrepare(prepare) => prepare.run().map(|()| ExitCode::SUCCESS),
        Verb::Schemas(schemas) => schemas.run().map(|()| ExitCode::SUCCESS),
        Verb::Chaos(chaos) => chaos.run(),
        Verb::Bench(bench) => bench.run().map(|()| ExitCode::SUCCESS),
        Verb::Image(image) => image.run().map(|()| ExitCode::SUCCESS),
        Verb::Cluster(cluster) => cluster.run().map(|()| ExitCode::SUCCESS),
        Verb::Dist(dist) => dist.run().map(|()| ExitCode::SUCCESS),
        Verb::Released(released) => released.run().map(|()| ExitCode::SUCCESS),
        Verb::Scripts => ci::scripts::check().map(|()| ExitCode::SUCCESS),
        Verb::Lint { build_lints } => ci::lint(build_lints).map(|()| ExitCode::SUCCESS),
        Verb::Test => ci::tests(|| Ok(None)).map(exit_code),
        Verb::Ci { build_lints } => ci::run(build_lints).map(exit_code),
    };
    ended.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}
