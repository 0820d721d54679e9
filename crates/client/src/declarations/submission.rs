//! One owner's declarations, which `streams apply` installs and `streams diff` compares with the mesh.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use project::Project;
use project::contracts::files::ContractFiles;
use project::nats::{Declaration, STREAM_FILE};
use project::permissions::bucket_owner;

use super::{Installed, files_of, nothing_is_declared};

/// The owner of folders that belong to no project, unless `--owner` names one.
const UNNAMED: &str = "unnamed";

/// The declarations of one owner.
#[derive(Debug, Clone, PartialEq)]
pub struct Submission {
    /// `None` when this is the union of all owners' installed declarations.
    pub owner: Option<String>,
    /// The streams, buckets and consumers that are declared.
    pub declaration: Declaration,
    /// The streams that no file declares. They are created if missing, and otherwise left unchanged.
    pub defaults: BTreeSet<String>,
    /// The contracts that are stored with the declarations.
    pub contracts: Vec<ContractFiles>,
}

impl Submission {
    /// Loads the given folders, else the project, else `nats/` in the working directory. `None` if there is none of these.
    pub fn local(folders: &[PathBuf], project: Option<&Project>) -> anyhow::Result<Option<Self>> {
        let here = PathBuf::from("nats");
        match (folders, project) {
            ([], Some(project)) => Self::of_project(project).map(Some),
            ([], None) if here.join(STREAM_FILE).is_file() => Self::of_folders(&[here], None).map(Some),
            ([], None) => Ok(None),
            _ => Self::of_folders(folders, project).map(Some),
        }
    }

    /// The installed declarations, which stand in when nothing is declared locally.
    pub fn installed(installed: &Installed) -> anyhow::Result<Self> {
        let (declaration, defaults) = installed.joined().ok_or_else(nothing_is_declared)?;
        Ok(Self { owner: None, declaration, defaults, contracts: Vec::new() })
    }

    /// The submission of a `dev` run. It includes the project's contracts even when `folders` replace its NATS declarations.
    pub fn of_run(project: &Project, folders: &[PathBuf]) -> anyhow::Result<Self> {
        let has_platform = folders.iter().any(|folder| folder.join(STREAM_FILE).is_file());
        let mut others = project.added.clone();
        let mut submission;
        if has_platform {
            submission = Self::of_folders(folders, Some(project))?;
        } else {
            // The project has the default streams, and each folder adds to them.
            submission = Self::of_project(project)?;
            for folder in folders {
                match project_of(folder, Some(project)) {
                    Some(other) => others.push(other),
                    None => submission.declaration.add(folder)?,
                }
            }
        }
        others.iter().try_for_each(|other| submission.declaration.include(other))?;
        for member in std::iter::once(project).chain(&others) {
            if submission.contracts.iter().all(|files| files.name != member.name) {
                submission.contracts.push(files_of(member)?);
            }
        }
        Ok(submission)
    }

    /// Reduces a project's declarations to those that one service's Helm release applies.
    pub fn narrow_to(&mut self, service: &str) -> anyhow::Result<()> {
        let Declaration { consumers, buckets, .. } = &mut self.declaration;
        let names = || consumers.keys().map(String::as_str);
        buckets.retain(|bucket, _| bucket_owner(bucket, names()).is_none_or(|owner| owner == service));
        consumers.retain(|name, _| name == service);
        for files in &mut self.contracts {
            *files = files.of_service(service)?;
        }
        Ok(())
    }

    fn of_project(project: &Project) -> anyhow::Result<Self> {
        let declaration = project.declaration()?;
        let is_missing = |file: &str| !project.nats.join(file).is_file();
        let beside = declaration.side_streams.keys().filter(|name| is_missing(&format!("streams/{name}.json")));
        let stream = is_missing(STREAM_FILE).then(|| declaration.stream_name().to_owned());
        let defaults = beside.cloned().chain(stream).collect();
        Ok(Self { owner: Some(project.name.clone()), declaration, defaults, contracts: vec![files_of(project)?] })
    }

    /// Loads folders, with the contracts of the projects that they belong to. The owner is the project that declares the stream.
    fn of_folders(folders: &[PathBuf], known: Option<&Project>) -> anyhow::Result<Self> {
        let projects: Vec<Project> = folders.iter().filter_map(|folder| project_of(folder, known)).collect();
        if let ([_], [project]) = (folders, projects.as_slice()) {
            return Self::of_project(project);
        }
        let platform = projects.iter().find(|project| project.nats.join(STREAM_FILE).is_file());
        let mut contracts: Vec<ContractFiles> = projects.iter().map(files_of).collect::<anyhow::Result<_>>()?;
        contracts.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self {
            owner: Some(platform.or(projects.first()).map_or(UNNAMED, |project| &project.name).to_owned()),
            declaration: Declaration::load_all(folders)?,
            defaults: BTreeSet::new(),
            contracts,
        })
    }
}

/// The project whose NATS declarations are in this folder.
fn project_of(folder: &Path, known: Option<&Project>) -> Option<Project> {
    let folder = folder.canonicalize().ok()?;
    let above = folder.ancestors().filter_map(|root| Project::load(root).ok());
    known.cloned().into_iter().chain(above).find(|project| project.nats.canonicalize().is_ok_and(|nats| nats == folder))
}
