//! Warns of a full pool, and before a database server runs out of connections.

use std::collections::{BTreeMap, BTreeSet};

use protocol::status::StatusReply;

use super::{Check, Finding};

/// Connections that stay free for a migration, a backup and a person.
const SPARE: u64 = 5;

/// One database server, as the replicas that use it have counted it.
#[derive(Default)]
struct Server<'a> {
    services: BTreeSet<&'a str>,
    most: u64,
    open: u64,
    /// The connections that the replicas' pools may still open. Pools grow only under load, so a quiet server looks roomier than it is.
    unused: u64,
}

/// One check for each server, and a warning for each service with a full pool.
pub(super) fn check<'a>(replicas: impl IntoIterator<Item = (&'a str, &'a StatusReply)>) -> Vec<Check> {
    let mut servers: BTreeMap<u64, Server<'_>> = BTreeMap::new();
    let mut full_pools = BTreeMap::new();
    for (service, reply) in replicas {
        if let Some(detail) = &reply.full_pool {
            full_pools.insert(service, of_full_pool(service, detail));
        }
        let Some(counts) = &reply.database_connections else { continue };
        let Some(started) = counts.get("server_started") else { continue };
        let count = |name: &str| counts.get(name).copied().unwrap_or_default();
        let server = servers.entry(*started).or_default();
        server.services.insert(service);
        server.most = count("server_most");
        server.open = server.open.max(count("server_open"));
        // Behind a pooler, a pool's connections are not the server's.
        if count("has_pooler") == 0 {
            server.unused += count("most").saturating_sub(count("open"));
        }
    }
    servers.into_values().map(of_server).chain(full_pools.into_values()).collect()
}

fn of_full_pool(service: &str, detail: &str) -> Check {
    let remedy = "look for slow handlers or locks, or raise `connections` in mesh.toml (docs/operate.md)";
    Check::warning(Finding::PoolFull, format!("pool of {service}"), detail, remedy)
}

fn of_server(Server { services, most, open, unused }: Server<'_>) -> Check {
    let name = format!("connections of {}", Vec::from_iter(services).join(", "));
    let detail =
        format!("the database server has {open} of {most} open, and the runtime's pools may open {unused} more");
    if open + unused + SPARE <= most {
        return Check::ok(name, detail);
    }
    let remedy = "lower `connections` in mesh.toml, or raise the server's max_connections (docs/operate.md)";
    Check::warning(Finding::ConnectionsScarce, name, detail, remedy)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::doctor::State;

    fn replica(server: u64, has_pooler: u64) -> StatusReply {
        let counts = json!({
            "open": 2, "most": 16, "server_started": server, "server_open": 60, "server_most": 97, "has_pooler": has_pooler,
        });
        serde_json::from_value(json!({ "ready": true, "database_connections": counts })).unwrap()
    }

    fn states(replicas: &[StatusReply]) -> Vec<State> {
        check(replicas.iter().map(|replica| ("mail", replica))).iter().map(|check| check.state).collect()
    }

    #[test]
    fn a_full_pool_is_named_once_for_its_service() {
        let full = || StatusReply { full_pool: Some("3 for restock".to_owned()), ..replica(1, 1) };
        assert_eq!(states(&[replica(1, 1), full(), full()]), [State::Ok, State::Warning]);
    }

    #[test]
    fn the_pools_on_one_server_add_up_before_they_are_full() {
        assert_eq!(states(&[replica(1, 0), replica(1, 0), replica(2, 0)]), [State::Ok, State::Ok]);
        assert_eq!(states(&[replica(1, 0), replica(1, 0), replica(1, 0)]), [State::Warning]);
        assert_eq!(states(&[replica(1, 0), replica(1, 0), replica(1, 1)]), [State::Ok]);
    }
}
