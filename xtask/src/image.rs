//! Builds the container images that the charts expect, from the `Dockerfile`.

mod archive;
mod base;
mod builder;
mod container;
mod generated;
mod layout;
mod platform;
mod trial;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use sagamesh_testkit::install::Version;

use crate::{optimised, tree};
pub(crate) use archive::{archive, archive_name};
use builder::{Builder, Known};
pub(crate) use platform::Platform;

/// The programs that the charts run by default.
pub(crate) const PROGRAMS: [&str; 6] = ["sidecar", "orders", "payments", "inventory", "notifications", "meshctl"];
/// The locations of the system CA bundle on common distributions.
const CA_BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

/// Arguments of `cargo xtask image`.
#[derive(Debug, clap::Args)]
pub(crate) struct Image {
    /// Registry of the images; the charts' `global.imageRegistry`
    #[arg(long, value_name = "HOST")]
    registry: Option<String>,
    /// Tag of the images; the charts use this version unless `image.tag` is set
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    tag: String,
    /// Also push the images
    #[arg(long, requires = "registry")]
    push: bool,
    /// Target platform; repeat it for a multi-platform image [default: this machine's]
    ///
    /// A multi-platform image needs a cross compiler and, with Docker, the containerd image store.
    #[arg(long = "platform", value_enum, value_name = "PLATFORM")]
    platforms: Vec<Platform>,
    /// The image builder [default: the first of these on the PATH]
    #[arg(long, value_enum)]
    builder: Option<Known>,
    /// Build one unoptimised image without a daemon, check it against what the charts rely on, and run it
    #[arg(long, conflicts_with_all = ["registry", "push", "platforms", "builder", "programs"])]
    trial: bool,
    /// Build the Dockerfiles of `meshctl init` for applications with Django and drizzle-kit, and run both; needs micromamba
    #[arg(long, conflicts_with_all = ["registry", "push", "platforms", "builder", "programs", "trial"])]
    generated: bool,
    /// Generate those applications with this `meshctl`, and build none
    #[arg(long, value_name = "FILE", requires = "generated")]
    meshctl: Option<PathBuf>,
    /// Workspace packages with a program of the same name; by default, all that the charts run
    #[arg(value_name = "PROGRAM", default_values = PROGRAMS)]
    programs: Vec<String>,
}

impl Image {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        if self.trial {
            return trial::run();
        }
        if self.generated {
            return generated::run(self.meshctl.as_deref());
        }
        let builder = Builder::find(self.builder)?;
        let root = tree::root();
        let host = [Platform::host()];
        let platforms = if self.platforms.is_empty() { &host[..] } else { &self.platforms[..] };
        for program in &self.programs {
            for platform in platforms {
                lay_out(&root, program, *platform, &link(program, *platform, Build::Optimised)?, "")?;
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

    /// The image name, composed as the charts compose it.
    fn name(&self, program: &str) -> String {
        let registry = self.registry.as_ref().map(|registry| format!("{registry}/")).unwrap_or_default();
        format!("{registry}{}", name(program, &self.tag))
    }
}

/// The name of a program's image, without a registry.
pub(crate) fn name(program: &str, tag: &str) -> String {
    format!("sagamesh/{program}:{tag}")
}

/// The first glibc with name resolution built in. A static program linked against an older one loads the resolver from shared
/// libraries, which the images do not contain.
const GLIBC_OLDEST: Version = Version::new(2, 34, 0);

/// The kind of build.
#[derive(Debug, Clone, Copy)]
enum Build {
    Optimised,
    /// A debug build that reuses the libraries compiled by `cargo test --workspace`.
    Trial,
}

/// Builds a static, optimised program for this machine, and returns its path.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    link(name, Platform::host(), Build::Optimised)
}

/// Builds a statically linked program. Only the final compiler invocation gets special flags, so dependencies are shared with
/// other builds.
fn link(program: &str, platform: Platform, purpose: Build) -> anyhow::Result<PathBuf> {
    let library = tree::output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let version: Version = library.trim().trim_start_matches("glibc ").parse()?;
    ensure!(
        version >= GLIBC_OLDEST,
        "glibc {version} is too old for images: build them where it is {GLIBC_OLDEST} or newer"
    );
    let (mut build, target, profile) = match purpose {
        Build::Optimised => (optimised::build(program)?, optimised::target(), "release"),
        Build::Trial => {
            let mut build = tree::cargo(&["rustc", "--quiet", "--locked", "--features", "workspace"]);
            build.args(["--package", program, "--bin", program]);
            (build, tree::target(), "debug")
        }
    };
    let built = target.join(platform.aim(&mut build)?).join(profile).join(program);
    // A service keeps its symbols for backtraces. They are a fifth of a program's size, and would put these two over their limits.
    let strip = if matches!(program, "meshctl" | "sidecar") { "strip=symbols" } else { "strip=debuginfo" };
    tree::run(build.args(["--", "-C", "target-feature=+crt-static", "-C", strip]))?;
    // Unlike `ldd`, `readelf` also reads programs built for other architectures.
    let sections = tree::output(Command::new("readelf").arg("--dynamic").arg(&built))?;
    let needs: Vec<&str> = sections.lines().filter(|line| line.contains("(NEEDED)")).collect();
    ensure!(needs.is_empty(), "{program} is not static, it needs:\n{}", needs.join("\n"));
    // An unoptimised program keeps code that no image ever has, so its size tells nothing.
    if !matches!(purpose, Build::Trial) {
        check_size(program, fs::metadata(&built)?.len() + u64::try_from(ca_bundle()?.len())?)?;
    }
    Ok(built)
}

/// Checks the size of an image's unpacked files. A larger one has linked something that the program does not need.
fn check_size(program: &str, bytes: u64) -> anyhow::Result<()> {
    let limit = match program {
        "sidecar" => 35,
        // Besides its commands, `meshctl` holds the observer and the sidecar.
        "meshctl" => 96,
        _ => 64,
    };
    let mib = bytes.div_ceil(1 << 20);
    ensure!(mib <= limit, "the image of {program} has {mib} MiB, and every node has to load it: the limit is {limit}");
    Ok(())
}

/// Copies a program to where the `Dockerfile` expects it, with a CA bundle: the system's certificates plus `more`.
fn lay_out(context: &Path, program: &str, platform: Platform, built: &Path, more: &str) -> anyhow::Result<()> {
    let image = context.join("target/image");
    let programs = image.join(platform.processor());
    fs::create_dir_all(&programs)?;
    fs::write(image.join("ca-certificates.crt"), ca_bundle()? + more)?;
    fs::copy(built, programs.join(program)).with_context(|| format!("copy {}", built.display()))?;
    Ok(())
}

fn ca_bundle() -> anyhow::Result<String> {
    let known = CA_BUNDLES.into_iter().find_map(|file| fs::read_to_string(file).ok());
    known.context("this machine has no CA bundle: run `sudo apt-get install -y ca-certificates`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sidecars_image_may_have_35_mib_and_no_byte_more() {
        check_size("sidecar", 36_700_160).unwrap();
        assert!(check_size("sidecar", 36_700_161).unwrap_err().to_string().contains("has 36 MiB"));
    }
}
