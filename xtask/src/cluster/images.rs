//! Builds the images that no release has, as archives for `ctr images import`. The cluster reaches no registry, so those of NATS
//! and PostgreSQL are among them, under the names of their copies in the registry.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::Tools;
use super::shell::Shell;
use crate::tree;

/// The registry that the commands of `docs/install/` use.
pub(super) const REGISTRY: &str = "registry.example.org";
pub(super) const PAUSE: &str = "localhost/pause:1";
pub(super) const POSTGRES: &str = "registry.example.org/postgres:18";
const NATS: &str = "registry.example.org/nats:2.15.1";
/// The tag that the chart `service` takes for a team's own image.
pub(super) const TEAM_TAG: &str = "0.1.0";
/// The tag that `docs/install/` upgrades a team's image to.
pub(super) const TEAM_NEXT: &str = "0.2.0";

/// The files of one image.
pub(super) struct Image {
    work: PathBuf,
    /// Host folders that the image contains at the same path.
    shared: Vec<PathBuf>,
}

/// Moves the archives in `state/images` to the node.
pub(super) async fn import(shell: &Shell) -> anyhow::Result<()> {
    let import = r#"for image in "$STATE"/images/*.tar; do ctr -n k8s.io images import "$image"; rm "$image"; done"#;
    shell.run(import).await.map(drop)
}

/// Builds the images of a pod's sandbox, NATS and PostgreSQL.
pub(super) fn of_servers(tools: &Tools, state: &Path) -> anyhow::Result<()> {
    let image = Image::new(state, "pause")?;
    image.add_program(&tools.kubernetes.debian.join("usr/bin/catatonit"), "pause")?;
    image.pack(PAUSE, json!({ "Entrypoint": ["/pause", "-P"], "User": "65535" }))?;
    let image = Image::new(state, "nats")?;
    image.add_program(&tools.nats_server, "nats-server")?;
    image.pack(NATS, json!({ "Entrypoint": ["/nats-server"], "Env": ["PATH=/"] }))?;
    postgres(tools, state)
}

/// Builds an image with one program and the libraries that it links, and returns the archive.
pub(super) fn of_program(state: &Path, program: &Path, name: String) -> anyhow::Result<PathBuf> {
    let image = Image::new(state, &program.file_name().unwrap_or_default().to_string_lossy())?;
    image.add_program(program, "app")?;
    image.pack_each(&[(vec![name], json!({ "Entrypoint": ["/app"], "User": "65532:65532" }))])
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
    image.pack(POSTGRES, json!({ "Entrypoint": ["/entry"], "Env": [path], "StopSignal": "SIGINT" }))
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

    /// Copies a program to the same path, with the libraries of its own installation too, and points `link` at it.
    pub(super) fn add_installed(&self, program: &Path, link: &str) -> anyhow::Result<()> {
        let program = program.canonicalize()?;
        fs::copy(&program, self.place(&program.to_string_lossy())?)?;
        tree::run(Command::new("ln").arg("-sfn").arg(&program).arg(self.place(link)?))?;
        self.add_libraries_below(&program, &["/"])
    }

    /// Copies the system libraries that a program links.
    pub(super) fn add_libraries(&self, program: &Path) -> anyhow::Result<()> {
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

    fn pack(self, name: &str, config: Value) -> anyhow::Result<()> {
        self.pack_each(&[(vec![name.to_owned()], config)]).map(drop)
    }

    /// Writes an archive in the format of `docker save`, and returns it. Its images share one layer, and each has its own names
    /// and configuration.
    pub(super) fn pack_each(self, images: &[(Vec<String>, Value)]) -> anyhow::Result<PathBuf> {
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
        let archive = self.work.with_extension("tar");
        let mut pack = tar(&archive);
        let mut manifest = Vec::new();
        for (number, (names, config)) in images.iter().enumerate() {
            let file = format!("config-{number}.json");
            let config = json!({ "architecture": architecture, "os": "linux", "rootfs": rootfs, "config": config });
            fs::write(self.work.join(&file), config.to_string())?;
            manifest.push(json!({ "Config": file, "RepoTags": names, "Layers": ["layer.tar"] }));
            pack.arg(file);
        }
        fs::write(self.work.join("manifest.json"), json!(manifest).to_string())?;
        tree::output(pack.args(["layer.tar", "manifest.json"]))?;
        fs::remove_dir_all(&self.work)?;
        Ok(archive)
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
        let page = crate::cluster::page::Page::read().unwrap();
        assert!(page.unpack[0].contains(NATS) && page.trial[0].contains(POSTGRES), "the pages must say to copy them");
    }
}
