//! Derives the NATS users and the databases for a run's private servers.

use project::nats::User;
use sagamesh_testkit::{NatsUser, Postgres};

/// The roles of a service in PostgreSQL. Unless a dump shows two, both are the same.
#[derive(Debug, Clone)]
pub(crate) struct Roles {
    /// It owns the tables, and runs the migrations.
    pub(crate) owner: String,
    /// It runs the handlers.
    pub(crate) serving: String,
}

/// Converts the declared users for the test kit, which generates their keys.
pub fn nats_users(users: &[User]) -> Vec<NatsUser> {
    users.iter().map(nats_user).collect()
}

fn nats_user(user: &User) -> NatsUser {
    let permissions = &user.permissions;
    let nats_user = NatsUser::new(&user.name)
        .publish(permissions.publish.allow.iter().cloned())
        .subscribe(permissions.subscribe.allow.iter().cloned())
        .inbox_prefix(&user.inbox_prefix);
    if permissions.allow_responses { nats_user.allow_responses() } else { nats_user }
}

/// Creates a service's role and database, and returns the URL.
pub async fn create_database(postgres: &Postgres, service: &str) -> anyhow::Result<String> {
    let role = postgres_name(service);
    postgres.create_role_database(&role, &role).await?;
    // The migration tools of ORMs create a shadow database, as `prisma migrate dev` does.
    postgres.execute(&format!("alter role \"{role}\" createdb")).await?;
    Ok(postgres.url_for(&role, &role))
}

/// The name of a service's PostgreSQL role and database: the service's name, unless PostgreSQL reserves it. Service names have
/// no hyphens, so the substitute cannot collide.
pub fn postgres_name(service: &str) -> String {
    // A role's tables go into the schema of the same name, if there is one.
    let is_reserved = ["information_schema", "none", "public", "template0", "template1"].contains(&service);
    if is_reserved || service.starts_with("pg_") { format!("service-{service}") } else { service.to_owned() }
}
