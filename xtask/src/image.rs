//! The images of the programs, as the `Dockerfile` says and the charts expect them.

mod builder;
mod container;
mod layout;
mod platform;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use testkit::install::Version;

use crate::tree;
use builder::{Builder, Known};
use platform::Platform;

/// What the charts run by default.
pub(crate) const PROGRAMS: [&str; 5] = ["orders", "payments", "inventory", "notifications", "meshctl"];
/// The authorities of this machine, where distributions have them.
const AUTHORITIES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];
/// A program that is larger carries something that no service needs.
const MIB_MAX: u64 = 64;

/// What to build, and for whom.
#[derive(Debug, clap::Args)]
pub(crate) struct Image {
    /// Registry of the images, as the charts have it in `global.imageRegistry`
    #[arg(long, value_name = "HOST")]
    registry: Option<String>,
    /// Tag of the images; the charts take this version unless `image.tag` says another
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    tag: String,
    /// Push them as well
    #[arg(long, requires = "registry")]
    push: bool,
    /// For whose processors; several come under one name. That of this machine unless said
    #[arg(long = "platform", value_enum, value_name = "PLATFORM")]
    platforms: Vec<Platform>,
    /// What builds them; the first of these on the PATH unless said
    #[arg(long, value_enum)]
    builder: Option<Known>,
    /// Build one without optimisations and without a daemon, hold it to what the charts rely on, and run it
    #[arg(long, conflicts_with_all = ["registry", "push", "platforms", "builder", "programs"])]
    trial: bool,
    /// Packages of the workspace with a program of the same name; all that the charts run unless said
    #[arg(value_name = "PROGRAM", default_values = PROGRAMS)]
    programs: Vec<String>,
}

impl Image {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        if self.trial {
            return trial::run();
        }
        let builder = Builder::find(self.builder)?;
        let root = tree::root();
        let host = [Platform::host()];
        let platforms = if self.platforms.is_empty() { &host[..] } else { &self.platforms[..] };
        for program in &self.programs {
            for platform in platforms {
                lay_out(&root, program, *platform, &link(program, *platform, Build::Release)?, "")?;
            }
            let name = self.name(program);
            builder.build(platforms, &root, program, &name)?;
            if self.push {
                builder.push(platforms, &name, None)?;
            }
            println!("{name}");
        }
        Ok(())
    }

    /// As the charts put it together.
    fn name(&self, program: &str) -> String {
        let registry = self.registry.as_ref().map(|registry| format!("{registry}/")).unwrap_or_default();
        format!("{registry}event-mesh/{program}:{}", self.tag)
    }
}

/// From this version on the C library of Linux has what resolves names within itself. A static program of an older one loads
/// that from libraries, which an image does not have.
const GLIBC_OLDEST: Version = Version::new(2, 34, 0);

/// What a program is built for.
#[derive(Debug, Clone, Copy)]
enum Build {
    Release,
    /// Of the libraries that `cargo test --workspace` has compiled.
    Trial,
}

/// The program of an image for this machine.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    link(name, Platform::host(), Build::Release)
}

/// Builds a program that needs nothing beside itself. Only its last step is another than usual: the packages that it is made of
/// are those of any other build. What it prints of a panic names functions and not lines, which are five times the program.
fn link(program: &str, platform: Platform, purpose: Build) -> anyhow::Result<PathBuf> {
    let (flags, profile): (&[&str], _) = match purpose {
        Build::Release => (&tree::RELEASE, "release"),
        Build::Trial => (&["--features", "workspace"], "debug"),
    };
    let library = tree::output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let version: Version = library.trim().trim_start_matches("glibc ").parse()?;
    ensure!(
        version >= GLIBC_OLDEST,
        "glibc {version} is too old for images: build them where it is {GLIBC_OLDEST} or newer"
    );
    let mut build = tree::cargo(&["rustc", "--quiet", "--locked", "--package", program, "--bin", program]);
    let folder = platform.aim(&mut build)?;
    build.args(flags).args(["--", "-C", "target-feature=+crt-static", "-C", "strip=debuginfo"]);
    tree::run(&mut build)?;
    let built = tree::target().join(folder).join(profile).join(program);
    // Unlike `ldd`, it reads the programs of other processors as well.
    let sections = tree::output(Command::new("readelf").arg("--dynamic").arg(&built))?;
    let needs: Vec<&str> = sections.lines().filter(|line| line.contains("(NEEDED)")).collect();
    ensure!(needs.is_empty(), "{program} is not static, it needs:\n{}", needs.join("\n"));
    let mib = fs::metadata(&built)?.len() >> 20;
    ensure!(mib < MIB_MAX, "{program} has {mib} MiB, and every node has to load it: at most {MIB_MAX} were expected");
    Ok(built)
}

/// Puts a program where the `Dockerfile` looks for it, and beside it whom it may trust: everybody's authorities and `more`.
fn lay_out(context: &Path, program: &str, platform: Platform, built: &Path, more: &str) -> anyhow::Result<()> {
    let image = context.join("target/image");
    let known = AUTHORITIES.into_iter().find_map(|file| fs::read_to_string(file).ok());
    let known = known.context("this machine trusts nobody: run `sudo apt-get install -y ca-certificates`")?;
    let programs = image.join(platform.processor());
    fs::create_dir_all(&programs)?;
    fs::write(image.join("ca-certificates.crt"), known + more)?;
    fs::copy(built, programs.join(program)).with_context(|| format!("copy {}", built.display()))?;
    Ok(())
}
