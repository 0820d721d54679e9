//! Adds other teams' projects to a run, as `--with` does. They are joined in memory, so none of their files is written.

use std::path::PathBuf;

use cli_base::outcome::Failure;

use crate::Project;
use crate::nats::Declaration;

impl Project {
    /// The project with the services and the demo requests of the projects in these folders.
    ///
    /// # Errors
    /// A usage error when a folder has no project, or two projects or services have the same name.
    pub fn with(mut self, folders: &[PathBuf]) -> anyhow::Result<Self> {
        let mut requests = Vec::new();
        for folder in folders {
            let other = Self::load(folder)?;
            if self.members().any(|member| member.root == other.root) {
                continue;
            }
            let refusal =
                |what: String| Failure::usage(format!("cannot add {}: this run already has {what}", folder.display()));
            if let Some(name) = other.service_names().find(|name| self.service(name).is_ok()) {
                return Err(refusal(format!("a service `{name}`")));
            }
            if self.members().any(|member| member.name == other.name) {
                return Err(refusal(format!("a project `{}`", other.name)));
            }
            self.services.extend(other.services.iter().cloned());
            requests.extend(other.demo.requests.iter().cloned());
            self.demo.seeds.extend(other.demo.seeds.iter().cloned());
            self.added.push(other);
        }
        self.services.sort_by(|a, b| a.name.cmp(&b.name));

        requests.append(&mut self.demo.requests);
        // A step with an event stands in for its publisher, which may now run itself.
        requests.retain(|request| request.event.is_none() || self.service(request.service()).is_err());
        self.demo.requests = requests;
        Ok(self)
    }

    /// This project, and then those that were added to it.
    pub fn members(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.added)
    }

    /// The project without the services and contracts that were added to it.
    #[must_use]
    pub fn alone(&self) -> Self {
        let mut own = Self { added: Vec::new(), ..self.clone() };
        own.services.retain(|service| self.added.iter().all(|other| other.service(&service.name).is_err()));
        own
    }
}

impl Declaration {
    /// Adds what another project declares. If both have a name, the project that runs the service of that name decides.
    pub fn include(&mut self, project: &Project) -> anyhow::Result<()> {
        let theirs = project.declaration()?;
        self.consumers.retain(|name, _| project.service(name).is_err());
        self.users.retain(|user| project.service(&user.name).is_err());
        for (all, more) in [
            (&mut self.side_streams, theirs.side_streams),
            (&mut self.consumers, theirs.consumers),
            (&mut self.buckets, theirs.buckets),
        ] {
            for (name, config) in more {
                all.entry(name).or_insert(config);
            }
        }
        for user in theirs.users {
            if self.users.iter().all(|known| known.name != user.name) {
                self.users.push(user);
            }
        }
        Ok(())
    }
}
