//! Reads other teams' contracts: from their folders, or as `meshctl contracts pull` has copied them into a project.

use std::path::Path;

use cli_base::json;
use cli_base::outcome::Failure;

use super::files::{ContractFiles, PULLED};
use crate::{FILE, Project};

impl ContractFiles {
    /// Reads the contracts of a project's folder, or a contracts folder.
    pub fn of_team(folder: &Path) -> anyhow::Result<Self> {
        if !folder.exists() {
            return Err(Failure::usage(format!("there is no folder {}", folder.display())));
        }
        let contracts = if folder.join(FILE).is_file() { Project::load(folder)?.contracts } else { folder.to_owned() };
        Self::named(&contracts)
    }

    /// The contracts of each pulled service, under its name. A service that has since moved into the project is left out.
    pub fn pulled(project: &Project) -> anyhow::Result<Vec<Self>> {
        let root = project.contracts.join(PULLED);
        let mut all = Vec::new();
        if !root.is_dir() {
            return Ok(all);
        }
        for folder in json::entries(&root)? {
            let name = folder.file_name().unwrap_or_default().to_string_lossy();
            if folder.join("catalogue").is_dir() && project.service(&name).is_err() {
                all.push(Self::read(&name, &folder)?);
            }
        }
        Ok(all)
    }
}
