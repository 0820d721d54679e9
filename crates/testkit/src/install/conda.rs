//! Programs from conda-forge, installed by the machine's micromamba or conda.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::origin::{self, Origin};
use super::{cache, path_search};
use crate::error::{Error, Result};

/// Installers that take the same arguments, fastest first.
const INSTALLERS: [&str; 3] = ["micromamba", "mamba", "conda"];

/// One version of a package of conda-forge.
pub(super) struct Forge<'a> {
    /// The product's name in messages.
    pub(super) product: &'static str,
    pub(super) package: &'static str,
    /// `15` stands for the newest `15.*`.
    pub(super) version: &'a str,
    pub(super) program: &'static str,
}

impl Origin for Forge<'_> {
    fn cached(&self) -> Option<PathBuf> {
        cache::existing(&self.name()).map(|place| self.program_in(&place))
    }

    fn is_available(&self) -> bool {
        installer().is_some()
    }

    fn install(&self, why: Option<&str>) -> Result<PathBuf> {
        // An environment holds its own absolute path, so it cannot be renamed into place as other entries of the cache are.
        // It is made beside its entry, which is a link to it.
        let environment = std::path::absolute(cache::directory()?.join(format!("{}.env", self.name())))
            .map_err(Error::io("find the cache"))?;
        let place = cache::once(&self.name(), |partial| {
            origin::announce(&format!("{} {}", self.product, self.version), "conda-forge", why);
            self.create(&environment)?;
            std::os::unix::fs::symlink(&environment, partial.join("env")).map_err(Error::io("link the environment"))
        })?;
        Ok(self.program_in(&place))
    }
}

impl Forge<'_> {
    fn name(&self) -> String {
        format!("conda-{}-{}", self.package, self.version)
    }

    fn program_in(&self, place: &Path) -> PathBuf {
        place.join("env/bin").join(self.program)
    }

    fn create(&self, environment: &Path) -> Result<()> {
        if environment.exists() {
            fs::remove_dir_all(environment).map_err(Error::io(format!("remove {}", environment.display())))?;
        }
        let requirement = format!("{}={}", self.package, self.version);
        let unavailable =
            |why: String| Error::Unavailable(format!("{requirement} could not be installed from conda-forge ({why})"));
        let installer = installer().ok_or_else(|| unavailable("there is no micromamba or conda".to_owned()))?;
        // For root, another account runs PostgreSQL, and has to read the files whatever root's umask is.
        let mut create = Command::new("/bin/sh");
        create.args(["-c", r#"umask 022 && exec "$@""#, "sh"]).arg(installer);
        create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
        create.arg(environment).arg(&requirement).env("CONDA_REGISTER_ENVS", "false");
        origin::run(&mut create).map_err(unavailable)?;
        let is_there = environment.join("bin").join(self.program).is_file();
        if is_there { Ok(()) } else { Err(unavailable(format!("it holds no {}", self.program))) }
    }
}

fn installer() -> Option<PathBuf> {
    INSTALLERS.iter().find_map(|name| path_search::links_on_path(name).into_iter().next())
}
