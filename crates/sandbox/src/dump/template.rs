//! The database into which a dump is restored once, with its locale, its settings and its roles. Each run gets a copy.

use capture::Missing;
use sagamesh_testkit::Postgres;
use sqlx::{Connection, PgConnection};

use super::database::{Database, Setting, identifier};
use super::restore::{Archive, OTHER_BUILD};
use crate::users::{Roles, postgres_name};

/// Whether a setting is restored. Only those that any role may change are, and none that depends on production's speed or disks,
/// or that keeps a copy from being written.
const IS_RESTORED: &str = "
    select coalesce((select context = 'user' from pg_settings where lower(name) = lower($1)), strpos($1, '.') > 0)
           and lower($1) !~ '(timeout|tablespaces?|read_only)$'";

/// A restored dump.
#[derive(Debug)]
pub(crate) struct Template {
    name: String,
    pub(crate) roles: Roles,
    settings: Vec<Setting>,
    /// The parts of the dump that this machine could not restore.
    pub(crate) not_restored: Vec<Missing>,
}

impl Template {
    pub(super) async fn restore(archive: &Archive<'_>, name: &str) -> anyhow::Result<Self> {
        let postgres = archive.postgres;
        let database = archive.database().await?;
        let roles = roles_of(&database, archive.dump.service());
        let mut template = Self { name: name.to_owned(), roles, settings: Vec::new(), not_restored: Vec::new() };
        template.create(postgres, &database.text_options).await?;
        template.create_roles(postgres).await?;
        if database.publishers.len() > 1 {
            let all = database.publishers.join(", ");
            let serving = &template.roles.serving;
            let what = format!("which of the roles {all} has served the flow (here it is {serving})");
            template
                .not_restored
                .push(Missing::new(what, "revoke the others' rights on mesh.outbox in the copy that you dump"));
        }
        let failed = archive.restore(name, &template.roles.owner).await?;
        template.try_settings(postgres, database.settings).await?;
        template.not_restored.extend(failed);
        Ok(template)
    }

    /// Creates the database for one run.
    pub(crate) async fn copy(&self, postgres: &Postgres, database: &str) -> anyhow::Result<()> {
        let name = &self.name;
        let owner = identifier(&self.roles.owner);
        let serving = identifier(&self.roles.serving);
        postgres
            .execute(&format!("create database {database} template {name} owner {owner} strategy file_copy"))
            .await?;
        // A copy has neither the rights nor the settings of its template.
        let mut statements = vec![
            format!("revoke all on database {database} from public"),
            format!("grant connect, temporary on database {database} to {serving}"),
        ];
        statements.extend(self.settings.iter().map(|setting| setting.statement(database)));
        Ok(postgres.execute(&statements.join(";")).await?)
    }

    /// Without the dump's locale, the next best one still knows the case of every letter, but sorts differently.
    async fn create(&mut self, postgres: &Postgres, text_options: &[String]) -> anyhow::Result<()> {
        let create = async |options: &str| {
            postgres.execute(&format!("create database {} template template0 {options}", self.name)).await
        };
        let options = text_options.join(" ");
        if create(&options).await.is_ok() {
            return Ok(());
        }
        let has_unicode = create("locale 'C.UTF-8'").await.is_ok();
        if !has_unicode {
            create("").await?;
        }
        let wanted = options.replace(" E'", " '");
        let taken = if has_unicode { "C.UTF-8" } else { "C" };
        let what = format!("the locale of the dump ({wanted}), in place of which the sandbox has {taken}");
        self.not_restored.push(Missing::new(what, format!("install that locale on this machine, or {OTHER_BUILD}")));
        Ok(())
    }

    async fn create_roles(&self, postgres: &Postgres) -> anyhow::Result<()> {
        let owner = identifier(&self.roles.owner);
        let serving = identifier(&self.roles.serving);
        postgres.create_role_database(&self.roles.owner, &self.name).await?;
        postgres.execute(&format!("alter database {} owner to {owner}", self.name)).await?;
        if serving == owner {
            return Ok(());
        }
        postgres.create_role_database(&self.roles.serving, &self.name).await?;
        // It also gets the tables of later migrations. To load captured rows past row security it switches to the owner, whose
        // rights it does not inherit.
        let rights = format!(
            "grant pg_read_all_data, pg_write_all_data to {serving}; create role {}_loader noinherit in role {owner} role {serving}",
            self.name
        );
        Ok(postgres.execute(&rights).await?)
    }

    /// Keeps the settings that this server accepts.
    async fn try_settings(&mut self, postgres: &Postgres, settings: Vec<Setting>) -> anyhow::Result<()> {
        let mut superuser = PgConnection::connect(&postgres.url("postgres")).await?;
        for setting in settings {
            let is_ours =
                setting.role.as_ref().is_none_or(|role| [&self.roles.owner, &self.roles.serving].contains(&role));
            let is_restored: bool =
                sqlx::query_scalar(IS_RESTORED).bind(&setting.name).fetch_one(&mut superuser).await?;
            if !is_ours || !is_restored {
                continue;
            }
            match postgres.execute(&setting.statement(&self.name)).await {
                Ok(()) => self.settings.push(setting),
                Err(error) => {
                    let what = format!("the setting {} ({:#})", setting.name, anyhow::Error::from(error).root_cause());
                    self.not_restored.push(Missing::new(what, OTHER_BUILD));
                }
            }
        }
        Ok(superuser.close().await?)
    }
}

/// The roles keep their names where they can, because policies and the default `search_path` depend on them.
fn roles_of(database: &Database, service: &str) -> Roles {
    let can_log_in = |role: &&String| {
        let fits_a_url = role.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        fits_a_url && *role != "postgres" && postgres_name(role) == **role
    };
    let Some(publisher) = database.publishers.first() else {
        let owner = database.owner.as_ref().filter(can_log_in).cloned().unwrap_or_else(|| postgres_name(service));
        return Roles { serving: owner.clone(), owner };
    };
    Roles {
        owner: database.owner.as_ref().filter(can_log_in).cloned().unwrap_or_else(|| format!("owner-{service}")),
        serving: Some(publisher).filter(can_log_in).cloned().unwrap_or_else(|| format!("serving-{service}")),
    }
}
