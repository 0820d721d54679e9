//! Builds and pushes images with Docker, Podman or Buildah, which take nearly the same arguments.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use clap::ValueEnum;
use sagamesh_testkit::install::Tool;
use serde_json::json;

use super::container::is_root;
use super::platform::Platform;
use crate::tree;

/// The supported image builders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Known {
    Docker,
    Podman,
    Buildah,
}

/// An image builder and the command that runs it.
pub(super) struct Builder {
    known: Known,
    command: Box<dyn Fn() -> Command>,
}

impl Builder {
    /// The chosen builder, or else the first one on the `PATH`.
    pub(super) fn find(chosen: Option<Known>) -> anyhow::Result<Builder> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let is_there =
            |program: &Known| std::env::split_paths(&path).any(|folder| folder.join(program.name()).is_file());
        let found = chosen.or_else(|| Known::value_variants().iter().copied().find(is_there));
        let found = found.context("no image builder found: install Docker, Podman or Buildah")?;
        Ok(Builder::called(found, move || Command::new(found.name())))
    }

    /// A builder that is run through `command`.
    fn called(known: Known, command: impl Fn() -> Command + 'static) -> Builder {
        Builder { known, command: Box::new(command) }
    }

    /// The same builder, with the settings of this `containers.conf`.
    pub(super) fn configured(self, file: PathBuf) -> Builder {
        let plain = self.command;
        Builder::called(self.known, move || {
            let mut command = plain();
            command.env("CONTAINERS_CONF", &file);
            command
        })
    }

    /// Builds a program's images for these platforms under one name. The program must already be in the build context.
    pub(super) fn build(
        &self,
        platforms: &[Platform],
        context: &Path,
        program: &str,
        name: &str,
    ) -> anyhow::Result<()> {
        let listed = self.is_listed(platforms);
        if listed {
            // Remove any manifest list or image that an earlier build left under this name. Usually there is none, so ignore
            // errors.
            let _ = self.run(&["manifest", "rm", name]);
            let _ = self.run(&["rmi", name]);
        }
        let mut build = (self.command)();
        build.args(["build", "--quiet", "--platform", &Platform::list(platforms)]);
        build.args([if listed { "--manifest" } else { "--tag" }, name]);
        build.args(["--build-arg", &format!("PROGRAM={program}"), "--file"]);
        tree::output(build.arg(tree::root().join("Dockerfile")).arg(context)).map(drop)
    }

    /// Pushes the images for these platforms to their registry, or to `elsewhere`.
    pub(super) fn push(&self, platforms: &[Platform], name: &str, elsewhere: Option<&str>) -> anyhow::Result<()> {
        let registry = format!("docker://{name}");
        match (self.is_listed(platforms), elsewhere) {
            (true, place) => self.run(&["manifest", "push", "--quiet", "--all", name, place.unwrap_or(&registry)]),
            (false, Some(place)) => self.run(&["push", "--quiet", name, place]),
            (false, None) => self.run(&["push", "--quiet", name]),
        }
    }

    /// Whether a manifest list must be requested explicitly. Docker creates one automatically when it uses the containerd image
    /// store.
    fn is_listed(&self, platforms: &[Platform]) -> bool {
        platforms.len() > 1 && self.known != Known::Docker
    }

    pub(super) fn run(&self, arguments: &[&str]) -> anyhow::Result<()> {
        tree::output((self.command)().args(arguments)).map(drop)
    }
}

/// Configures Buildah to work for any user, including root in a container. A non-root user becomes root in a new user namespace.
pub(super) fn without_daemon(buildah: Tool, work: &Path) -> anyhow::Result<Builder> {
    let settings = work.join(".config/containers");
    fs::create_dir_all(&settings)?;
    fs::write(settings.join("policy.json"), json!({ "default": [{ "type": "insecureAcceptAnything" }] }).to_string())?;
    let storage = settings.join("storage.conf");
    let images = work.join("images");
    let running = work.join("running");
    fs::write(&storage, format!("[storage]\ndriver = \"vfs\"\ngraphroot = {images:?}\nrunroot = {running:?}\n"))?;
    let home = work.to_owned();
    let is_root = is_root(work)?;
    Ok(Builder::called(Known::Buildah, move || {
        let mut command = buildah.command();
        if !is_root {
            let program = std::mem::replace(&mut command, Command::new("unshare"));
            command.arg("--map-root-user").arg(program.get_program());
            command.envs(program.get_envs().filter_map(|(name, value)| Some((name, value?))));
        }
        command.env("HOME", &home).env("CONTAINERS_STORAGE_CONF", &storage).env("BUILDAH_ISOLATION", "chroot");
        command
    }))
}

impl Known {
    fn name(self) -> &'static str {
        match self {
            Known::Docker => "docker",
            Known::Podman => "podman",
            Known::Buildah => "buildah",
        }
    }
}
