//! Repository tooling: checks, generated files, images and releases.

mod bench;
mod changes;
mod chaos;
mod ci;
mod cluster;
mod dist;
mod image;
mod markdown;
mod optimised;
mod pre_release;
mod release;
mod released;
mod routines;
mod schemas;
mod scripts;
mod simulate;
mod site;
mod sqlx_prepare;
mod steps;
mod suite;
mod target;
mod tidy;
mod tools;
mod tree;

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, Subcommand};
use shared_features as _;

/// Repository tooling
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Run the tests that `cargo test` leaves out: clusters, failovers, rollouts, poolers, the other adapters, the browser, the charts
    System,
    /// Run a selection of the tests on the oldest promised PostgreSQL, NATS, Python, Node.js and drivers; needs micromamba or conda
    ///
    /// The versions are the lower bounds in the libraries' manifests and in `sagamesh_testkit::install`. It prints them first.
    Oldest,
    /// Measure the times that the manual promises, one at a time, and fail if one is missed; needs an idle machine
    Promises,
    /// Check dependencies, module layers, SQL, documents and the time limits of tests
    Tidy,
    /// Write the next migration of the schema `mesh` from what has changed in migrations/routines
    ///
    /// Run it again with the same name after further edits: it rewrites the newest migration, if it has written that one and no release
    /// has it. It refuses a change that would break the calls of a released routine.
    Routines(routines::Routines),
    /// Generate the sqlx metadata for offline builds from the migrations
    SqlxPrepare(sqlx_prepare::SqlxPrepare),
    /// Regenerate the files derived from the contracts and the runtime's definitions, and release new contracts
    Schemas(schemas::Schemas),
    /// Inject seeded faults into the running shop, and check every guarantee
    Chaos(chaos::Chaos),
    /// Run the ordering of replicas and the recovery of a database against models, with seeded faults
    Simulate(simulate::Simulate),
    /// Measure the mesh, and compare it with other projects
    Bench(bench::Bench),
    /// Build the images of the services and of `meshctl`, as the charts expect them
    Image(image::Image),
    /// Run the commands of docs/install.md and docs/install/ on a real Kubernetes, in namespaces of its own
    ///
    /// It needs root, cgroup v1 and micromamba.
    Cluster(cluster::Cluster),
    /// Write this machine's archive, and the npm packages and wheels of the libraries and of `meshctl`, to target/dist/packages
    ///
    /// The npm package `sagamesh-meshctl` is the command, which starts the program in the package of its platform. The wheel's platform
    /// tag names the oldest system that it runs on.
    Packages(release::packages::Packages),
    /// Build the manual as a site, with search, llms.txt and the API reference of the three languages, in target/site; needs mdBook, npm and pip
    Site(site::Site),
    /// Run the slow checks that the tests leave out: image, archive, packages, tutorial, tour, a chaos sample, query metadata, publishing
    ///
    /// xtask/src/pre_release.rs lists each check, its command, and the paths that select it in CI.
    PreRelease,
    /// Run `pre-release`, then write the crates, packages, archives, images, charts, site and checksums to target/dist/VERSION; uploads nothing
    ///
    /// It builds for this machine's platform, and needs GNU tar, mdBook, npm and pip. It fails if `meshctl` contains a path of the build
    /// machine, or needs a newer glibc than 2.28.
    Release(release::Release),
    /// Install from those files with the checkout hidden, and run a new project's demo and tests
    ///
    /// It hides the checkout in a mount namespace, so it needs root or user namespaces. A folder of the release's crates and their locked
    /// dependencies replaces the public registry. It compiles everything anew, unless --cache has an earlier run, and is not part of CI.
    TryRelease(release::trial::TryRelease),
    /// Upload the files of `release`: images, charts, npm packages, wheels and crates
    ///
    /// It needs each registry's client on the PATH, and logged in. It checks the tag and the files before the first upload. After a failure,
    /// run it again: it skips what is there.
    ///
    /// Cargo's registry takes five new crates at once and then one in ten minutes, so a first release takes hours.
    Publish(release::publish::Publish),
    /// Record the stored data of a release, which later commits are checked against, or test a rollout from it
    Released(released::Released),
    /// Lint and type-check the JavaScript, TypeScript and Python
    Scripts,
    /// Run clippy and the script checks
    Lint {
        /// Leave out clippy for the whole workspace, because the build runs it
        #[arg(long)]
        build_lints: bool,
    },
    /// Run all CI checks, in order
    Ci(ci::Ci),
}

#[cfg(test)]
mod tests;

fn system() -> anyhow::Result<bool> {
    let begun = Instant::now();
    Ok(suite::system()?.conclude(begun.elapsed()))
}

fn run(task: Task) -> anyhow::Result<ExitCode> {
    let exit_code = |passed| if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    match task {
        Task::System => system().map(exit_code),
        Task::Oldest => suite::oldest::run().map(exit_code),
        Task::Promises => bench::promises().map(|()| ExitCode::SUCCESS),
        Task::Tidy => tidy::run().map(|()| ExitCode::SUCCESS),
        Task::Routines(routines) => routines.run().map(|()| ExitCode::SUCCESS),
        Task::SqlxPrepare(prepare) => prepare.run().map(|()| ExitCode::SUCCESS),
        Task::Schemas(schemas) => schemas.run().map(|()| ExitCode::SUCCESS),
        Task::Chaos(chaos) => chaos.run(),
        Task::Simulate(simulate) => simulate.run().map(|()| ExitCode::SUCCESS),
        Task::Bench(bench) => bench.run().map(|()| ExitCode::SUCCESS),
        Task::Image(image) => image.run().map(|()| ExitCode::SUCCESS),
        Task::Cluster(cluster) => cluster.run().map(|()| ExitCode::SUCCESS),
        Task::Packages(packages) => packages.run().map(|()| ExitCode::SUCCESS),
        Task::Site(site) => site.run().map(|()| ExitCode::SUCCESS),
        Task::PreRelease => pre_release::run_all().map(|()| ExitCode::SUCCESS),
        Task::Release(release) => release.run().map(|()| ExitCode::SUCCESS),
        Task::TryRelease(trial) => trial.run().map(|()| ExitCode::SUCCESS),
        Task::Publish(publish) => publish.run().map(|()| ExitCode::SUCCESS),
        Task::Released(released) => released.run().map(|()| ExitCode::SUCCESS),
        Task::Scripts => scripts::check().map(|()| ExitCode::SUCCESS),
        Task::Lint { build_lints } => ci::lint(build_lints).map(|()| ExitCode::SUCCESS),
        Task::Ci(arguments) => ci::run(&arguments).map(exit_code),
    }
}

fn main() -> ExitCode {
    run(Cli::parse().task).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}
