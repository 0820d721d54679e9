//! Uploads the files of a release, each with the usual client of its registry.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::{CHECKSUMS, VERSION, file_names, folder, packages};
use crate::{dist, image, tree};

/// Arguments of `cargo xtask publish`.
#[derive(Debug, clap::Args)]
pub(crate) struct Publish {
    /// The release's git tag, which has to be `v` and the version
    tag: String,
    /// The OCI registry. Images go to REGISTRY/event-mesh/PROGRAM, and charts to REGISTRY/event-mesh/charts/NAME
    #[arg(long)]
    registry: String,
    /// The folder that `release` has written [default: target/dist/VERSION]
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Check the tag and the files, print the commands, and contact no registry
    #[arg(long)]
    dry_run: bool,
}

/// A command that uploads one file of the release, run in the release's folder.
struct Upload {
    file: String,
    command: Command,
    /// For a client that refuses a second upload, a command that prints something if the registry has the file.
    lookup: Option<Command>,
}

impl Upload {
    fn new(file: &str, program: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments);
        Self { file: file.to_owned(), command, lookup: None }
    }

    fn is_done(&mut self) -> bool {
        self.lookup.as_mut().is_some_and(|lookup| tree::output(lookup).is_ok_and(|found| !found.trim().is_empty()))
    }
}

impl Publish {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        ensure!(self.tag == format!("v{VERSION}"), "the tag is {}, but this version needs v{VERSION}", self.tag);
        let folder = self.from.clone().unwrap_or_else(folder);
        let files = file_names(&folder)
            .with_context(|| format!("cannot read {}: run `cargo xtask release`", folder.display()))?;
        let scratch = testkit::scratch::dir("publish")?;

        // A package cannot be unpublished, so images and charts go first. The crates can take hours, so they go last.
        let mut uploads = images_and_charts(self.registry.trim_end_matches('/'));
        uploads.extend(packages::npm_names()?.iter().map(|name| npm_package(name)));
        uploads.extend(wheels(&files)?);
        uploads.push(crates(scratch.path()));
        for Upload { file, .. } in &uploads {
            ensure!(files.contains(file), "{} has no {file}", folder.display());
        }
        tree::run(Command::new("sha256sum").args(["--check", "--quiet", CHECKSUMS]).current_dir(&folder))?;

        for mut upload in uploads {
            if self.dry_run {
                println!("{:?}", upload.command);
            } else if upload.is_done() {
                println!("== {} is already published", upload.file);
            } else {
                println!("== {}", upload.file);
                tree::run(upload.command.current_dir(&folder))?;
            }
        }
        Ok(())
    }
}

fn images_and_charts(registry: &str) -> Vec<Upload> {
    let images = image::PROGRAMS.map(|program| {
        let file = image::archive_name(program);
        let destination = format!("docker://{registry}/{}", image::name(program, VERSION));
        Upload::new(&file, "skopeo", &["copy", &format!("oci-archive:{file}"), &destination])
    });
    let charts = dist::CHARTS.map(|chart| {
        let file = format!("{}-{VERSION}.tgz", chart.trim_start_matches("helm/"));
        Upload::new(&file, "helm", &["push", &file, &format!("oci://{registry}/event-mesh/charts")])
    });
    images.into_iter().chain(charts).collect()
}

fn npm_package(name: &str) -> Upload {
    let file = format!("{name}-{VERSION}.tgz");
    let mut lookup = Command::new("npm");
    lookup.args(["view", &format!("{name}@{VERSION}"), "version"]);
    Upload { lookup: Some(lookup), ..Upload::new(&file, "npm", &["publish", &format!("./{file}")]) }
}

/// The name of `meshctl`'s wheel depends on the glibc that it was built with, so the wheels are found by their ending.
fn wheels(files: &[String]) -> anyhow::Result<Vec<Upload>> {
    let wheels = Vec::from_iter(files.iter().filter(|file| file.ends_with(".whl")));
    ensure!(wheels.len() == 2, "a release has the wheels of the library and of meshctl, but these are {wheels:?}");
    Ok(wheels.into_iter().map(|file| Upload::new(file, "twine", &["upload", "--skip-existing", file])).collect())
}

/// `try-release` compiles the crates. Doing so here would show the registries' tokens to every build script.
fn crates(scratch: &Path) -> Upload {
    let file = format!("sagamesh-{VERSION}-crates.tar.gz");
    let script = r#"tar -xzf "$0" --strip-components=1 -C "$1" && sh "$1/publish.sh" --no-verify"#;
    Upload::new(&file, "sh", &["-c", script, &file, &scratch.to_string_lossy()])
}
