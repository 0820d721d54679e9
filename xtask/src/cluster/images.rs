//! Builds the images as archives for `ctr images import`. The cluster reaches no registry, so the NATS and PostgreSQL images
//! are built here too, under the names of their copies in the registry.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Tools;
use crate::{image, tree};

/// The registry that the commands of `docs/install.md` use.
pub(super) const REGISTRY: &str = "registry.example.org";
pub(super) const PAUSE: &str = "localhost/pause:1";
pub(super) const POSTGRES: &str = "registry.example.org/postgres:18";
const NATS: &str = "registry.example.org/nats:2.15.1";
/// The version that an upgrade goes to: the same programs under another tag.
pub(super) const NEXT: &str = concat!(env!("CARGO_PKG_VERSION"), "-next");
/// The tag that the chart `service` takes for a team's own image.
pub(super) const TEAM_TAG: &str = "0.1.0";
/// The tag that `docs/install.md` upgrades a team's image to.
pub(super) const TEAM_NEXT: &str = "0.2.0";
/// The services of `meshctl init`.
const TRAVEL: [&str; 3] = ["trips", "flights", "hotels"];

/// The files of one image.
pub(super) struct Image {
    work: PathBuf,
    /// Host folders that the image contains at the same path.
    shared: Vec<PathBuf>,
}

/// Leaves the archives in `state/images`, `meshctl` in `state/bin` and a new project in `state/travel`.
pub(super) fn build(tools: &Tools, built: Option<&Path>, state: &Path, with_services: bool) -> anyhow::Result<()> {
    let program = |name: &str| match built {
        Some(folder) => folder.join(name).canonicalize().with_context(|| format!("{} has no {name}", folder.display())),
        None if TRAVEL.contains(&name) => of_project(state, name),
        None => image::program(name),
    };
    let meshctl = program("meshctl")?;
    fs::create_dir(state.join("bin"))?;
    // A copy, so that a build in the meantime does not change the run.
    fs::copy(&meshctl, state.join("bin/meshctl"))?;
    tree::output(Command::new(meshctl).args(["init", "travel", "--mesh"]).arg(tree::root()).current_dir(state))?;

    let ours = image::PROGRAMS.map(|name| ("event-mesh", name));
    for (project, name) in ours.into_iter().chain([("loyalty", "loyalty")]).chain(TRAVEL.map(|name| ("travel", name))) {
        if !with_services && name != "meshctl" {
            continue;
        }
        let tags = if project == "event-mesh" { [env!("CARGO_PKG_VERSION"), NEXT] } else { [TEAM_TAG, TEAM_NEXT] };
        let names = tags.map(|tag| format!("{REGISTRY}/{project}/{name}:{tag}"));
        let image = Image::new(state, name)?;
        image.add_program(&program(name)?, "app")?;
        image.pack(&names, &json!({ "Entrypoint": ["/app"], "User": "65532:65532" }))?;
    }
    let image = Image::new(state, "pause")?;
    image.add_program(&tools.kubernetes.debian.join("usr/bin/catatonit"), "pause")?;
    image.pack(&[PAUSE.to_owned()], &json!({ "Entrypoint": ["/pause", "-P"], "User": "65535" }))?;
    let image = Image::new(state, "nats")?;
    image.add_program(&tools.nats_server, "nats-server")?;
    image.pack(&[NATS.to_owned()], &json!({ "Entrypoint": ["/nats-server"], "Env": ["PATH=/"] }))?;
    postgres(tools, state)
}

fn of_project(state: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let target = state.with_file_name("travel");
    let mut build = tree::cargo(&["build", "--quiet", "--bin", name]);
    // Reuse the dependencies that the checkout has compiled with the same features.
    build.env("CARGO_BUILD_BUILD_DIR", tree::target());
    tree::run(build.env("CARGO_TARGET_DIR", &target).current_dir(state.join("travel")))?;
    Ok(target.join("debug").join(name))
}

fn postgres(tools: &Tools, state: &Path) -> anyhow::Result<()> {
    let bin = tools.kubernetes.postgres.canonicalize()?;
    let mut image = Image::new(state, "postgres")?;
    // PostgreSQL's programs have the absolute path of their installation built in.
    image.shared = ["bin", "lib", "share"].map(|folder| bin.with_file_name(folder)).into();
    for program in ["postgres", "initdb", "pg_ctl", "psql"] {
        image.add_libraries(&bin.join(program))?;
    }
    let mut busybox = ["bin/busybox", "usr/bin/busybox"].map(|file| tools.kubernetes.debian.join(file)).into_iter();
    image.add_program(&busybox.find(|file| file.is_file()).context("the package has no busybox")?, "bin/busybox")?;
    symlink("busybox", image.place("bin/sh")?)?;
    fs::write(image.place("etc/passwd")?, "postgres:x:999:999::/:/bin/sh\n")?;
    fs::write(image.place("entry")?, include_str!("postgres.sh"))?;
    fs::set_permissions(image.place("entry")?, Permissions::from_mode(0o755))?;
    let path = format!("PATH={}:/bin", bin.display());
    image.pack(&[POSTGRES.to_owned()], &json!({ "Entrypoint": ["/entry"], "Env": [path], "StopSignal": "SIGINT" }))
}

impl Image {
    pub(super) fn new(state: &Path, name: &str) -> anyhow::Result<Self> {
        let work = state.join("images").join(name);
        fs::create_dir_all(work.join("root"))?;
        Ok(Self { work, shared: Vec::new() })
    }

    /// The staging path of a file of the image. Creates its folder.
    pub(super) fn place(&self, path: &str) -> anyhow::Result<PathBuf> {
        let place = self.work.join("root").join(path.trim_start_matches('/'));
        place.parent().map_or(Ok(()), fs::create_dir_all)?;
        Ok(place)
    }

    fn add_program(&self, program: &Path, path: &str) -> anyhow::Result<()> {
        fs::copy(program, self.place(path)?).with_context(|| format!("cannot copy {}", program.display()))?;
        self.add_libraries(program)
    }

    /// Copies a program to the same path, with the libraries of its own installation too.
    pub(super) fn add_installed(&self, program: &Path) -> anyhow::Result<()> {
        fs::copy(program, self.place(&program.to_string_lossy())?)?;
        self.add_libraries_below(program, &["/"])
    }

    /// Copies the system libraries that a program links.
    fn add_libraries(&self, program: &Path) -> anyhow::Result<()> {
        self.add_libraries_below(program, &["/lib", "/usr/lib"])
    }

    /// For a static program `ldd` fails and lists none.
    fn add_libraries_below(&self, program: &Path, folders: &[&str]) -> anyhow::Result<()> {
        let listed = String::from_utf8(Command::new("ldd").arg(program).output()?.stdout)?;
        ensure!(!listed.contains("not found"), "{} lacks a library:\n{listed}", program.display());
        for library in listed.split_whitespace().filter(|word| folders.iter().any(|folder| word.starts_with(folder))) {
            fs::copy(library, self.place(library)?)?;
        }
        Ok(())
    }

    /// Writes the archive in the format of `docker save`, with one layer.
    pub(super) fn pack(self, names: &[String], config: &Value) -> anyhow::Result<()> {
        let tar = |file: &Path| {
            let mut tar = Command::new("tar");
            tar.args(["--create", "--owner=0", "--group=0", "--mode=a+rX", "--exclude=*.a", "--file"]).arg(file);
            tar.current_dir(&self.work);
            tar
        };
        tree::output(tar("layer.tar".as_ref()).args(["--directory", "root", "."]).args(&self.shared))?;
        let sum = tree::output(Command::new("openssl").args(["sha256", "-r", "layer.tar"]).current_dir(&self.work))?;
        let layer = format!("sha256:{}", sum.split(' ').next().unwrap_or_default());
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({ "type": "layers", "diff_ids": [layer] });
        let config = json!({ "architecture": architecture, "os": "linux", "rootfs": rootfs, "config": config });
        fs::write(self.work.join("config.json"), config.to_string())?;
        let manifest = json!([{ "Config": "config.json", "RepoTags": names, "Layers": ["layer.tar"] }]);
        fs::write(self.work.join("manifest.json"), manifest.to_string())?;
        tree::output(tar(&self.work.with_extension("tar")).args(["layer.tar", "config.json", "manifest.json"]))?;
        Ok(fs::remove_dir_all(&self.work)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_image_names_match_the_chart_defaults() {
        let values = fs::read_to_string(tree::root().join("helm/mesh/values.yaml")).unwrap();
        let pulled = values.lines().filter_map(|line| line.trim().strip_prefix("image: "));
        let pulled: Vec<String> = pulled.map(|image| format!("{REGISTRY}/{image}")).collect();
        assert_eq!(pulled, [NATS, NATS, POSTGRES]);
        let page = fs::read_to_string(tree::root().join(crate::cluster::page::PAGE)).unwrap();
        assert!(page.contains(NATS) && page.contains(POSTGRES), "the page must say to copy them");
    }
}
