//! Uploads the files of a release, each with the usual client of its registry.
//!
//! It reads nothing of the checkout, so a workflow can run the built program in a job that compiles nothing.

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
    /// The registries to upload to. A failure in one does not keep the others from theirs
    #[arg(value_enum, default_values = ["oci", "npm", "pypi", "crates"])]
    to: Vec<Registry>,
    /// The OCI registry. Images go to REGISTRY/sagamesh/PROGRAM, and charts to REGISTRY/sagamesh/charts/NAME
    #[arg(long)]
    registry: Option<String>,
    /// The folder that `release` has written [default: target/dist/VERSION]
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Check the tag and the files, print the commands, and contact no registry
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Registry {
    /// The images with skopeo, and the charts with Helm
    Oci,
    /// The npm packages, with npm
    Npm,
    /// The wheels, with twine and pip
    Pypi,
    /// The crates, with Cargo
    Crates,
}

/// One file of the release.
struct Upload {
    file: String,
    /// Runs in the release's folder.
    command: Command,
    /// Succeeds and prints something if the registry has the file.
    lookup: Command,
}

impl Upload {
    fn new(file: &str, upload: &[&str], lookup: &[&str]) -> Self {
        let command = |words: &[&str]| {
            let mut command = Command::new(words[0]);
            command.args(&words[1..]);
            command
        };
        Self { file: file.to_owned(), command: command(upload), lookup: command(lookup) }
    }

    /// A lookup that fails for another reason leads to an upload, whose error says more.
    fn run(mut self, folder: &Path) -> anyhow::Result<()> {
        if tree::output(&mut self.lookup).is_ok_and(|found| !found.trim().is_empty()) {
            println!("== {} is already published", self.file);
            return Ok(());
        }
        println!("== {}", self.file);
        tree::run(self.command.current_dir(folder))
    }
}

impl Publish {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        ensure!(self.tag == format!("v{VERSION}"), "the tag is {}, but this version needs v{VERSION}", self.tag);
        let folder = self.from.clone().unwrap_or_else(folder);
        let files = file_names(&folder)
            .with_context(|| format!("cannot read {}: run `cargo xtask release`", folder.display()))?;
        let scratch = sagamesh_testkit::scratch::dir("publish")?;
        let planned = self.to.iter().map(|registry| self.uploads(*registry, &scratch.path().to_string_lossy()));
        let planned = planned.collect::<anyhow::Result<Vec<_>>>()?;
        for Upload { file, .. } in planned.iter().flatten() {
            ensure!(files.contains(file), "{} has no {file}", folder.display());
        }
        tree::run(Command::new("sha256sum").args(["--check", "--quiet", CHECKSUMS]).current_dir(&folder))?;
        if self.dry_run {
            planned.iter().flatten().for_each(|upload| println!("{:?}", upload.command));
            return Ok(());
        }

        // Within a registry the first failure ends the uploads, because later files depend on earlier ones.
        let outcomes =
            planned.into_iter().map(|uploads| uploads.into_iter().try_for_each(|upload| upload.run(&folder)));
        let failures = Vec::from_iter(outcomes.filter_map(Result::err).map(|error| format!("{error:#}\n")));
        ensure!(failures.is_empty(), "{}fix the cause and run this again: it skips what is there", failures.concat());
        Ok(())
    }

    /// The files of a registry, each after those that it depends on.
    fn uploads(&self, registry: Registry, scratch: &str) -> anyhow::Result<Vec<Upload>> {
        Ok(match registry {
            Registry::Oci => {
                let address = self.registry.as_deref().filter(|address| !address.is_empty());
                images_and_charts(address.context("the images and charts need --registry")?.trim_end_matches('/'))
            }
            Registry::Npm => packages::npm_names().iter().map(|name| npm_package(name, scratch)).collect(),
            Registry::Pypi => packages::wheel_names().iter().map(|(name, tag)| wheel(name, tag, scratch)).collect(),
            Registry::Crates => vec![crates(scratch)],
        })
    }
}

fn images_and_charts(registry: &str) -> Vec<Upload> {
    let images = image::PROGRAMS.map(|program| {
        let file = image::archive_name(program);
        let from = format!("oci-archive:{file}");
        let to = format!("docker://{registry}/{}", image::name(program, VERSION));
        Upload::new(&file, &["skopeo", "copy", "--all", &from, &to], &["skopeo", "inspect", "--raw", &to])
    });
    let charts = dist::CHARTS.map(|chart| {
        let name = chart.trim_start_matches("helm/");
        let to = format!("oci://{registry}/sagamesh/charts");
        let file = format!("{name}-{VERSION}.tgz");
        let there = format!("{to}/{name}");
        Upload::new(&file, &["helm", "push", &file, &to], &["helm", "show", "chart", &there, "--version", VERSION])
    });
    images.into_iter().chain(charts).collect()
}

fn npm_package(name: &str, scratch: &str) -> Upload {
    /// The library's file is the same wherever it was made, so only the registry's copy can name the repository.
    const WITH_REPOSITORY: &str = r#"tar -xzf "$0" -C "$1" && cd "$1/package" && npm pkg set "$2" "$3" &&
                                     npm pack --ignore-scripts && npm publish "./$0""#;
    let file = format!("{name}-{VERSION}.tgz");
    let version = format!("{name}@{VERSION}");
    let lookup = ["npm", "view", "--prefer-online", &version, "version"];
    match dist::libraries::repository_fields().filter(|_| name == "sagamesh") {
        Some([kind, url]) => Upload::new(&file, &["sh", "-c", WITH_REPOSITORY, &file, scratch, &kind, &url], &lookup),
        None => Upload::new(&file, &["npm", "publish", &format!("./{file}")], &lookup),
    }
}

/// twine's own `--skip-existing` works with no registry but PyPI itself.
fn wheel(name: &str, tag: &str, scratch: &str) -> Upload {
    let file = format!("{}-{VERSION}-py3-none-{tag}.whl", name.replace('-', "_"));
    let version = format!("{name}=={VERSION}");
    let download = ["python3", "-m", "pip", "download", "--no-deps", "--no-cache-dir", "--only-binary=:all:"];
    let lookup =
        [&download[..], &["--ignore-requires-python", "--platform", tag, "--dest", scratch, &version]].concat();
    Upload::new(&file, &["twine", "upload", &file], &lookup)
}

/// `try-release` compiles the crates. Doing so here would show the registry's token to every build script.
fn crates(scratch: &str) -> Upload {
    let file = format!("sagamesh-{VERSION}-crates.tar.gz");
    let script = r#"tar -xzf "$0" --strip-components=1 -C "$1" && sh "$1/publish.sh" --no-verify"#;
    // The script looks up each crate itself.
    Upload::new(&file, &["sh", "-c", script, &file, scratch], &["false"])
}
