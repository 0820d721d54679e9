//! Rollouts under load: restarts, new releases, rotated keys and certificates, and replaced nats-servers.

use std::collections::BTreeSet;
use std::time::Duration;

use acceptance::program::ORDERS_NEXT;
use acceptance::shop::{Flow, Replica, Service, Shop, Workload};
use anyhow::{Context, Result, ensure};
use nkeys::KeyPair;
use sagamesh_testkit::{Nats, NatsOptions, wait};
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};

use crate::{ACK_WAIT, run, shop};

const RELEASES: [&str; 3] = [ORDERS_NEXT, "orders", ORDERS_NEXT];

/// How long a service may take to reconnect after a server has disconnected it.
const RETURN_LIMIT: Duration = Duration::from_secs(60);

/// How long a nats-server in lame duck mode waits before it disconnects clients. A client that leaves within `LEAVE_LIMIT` has
/// therefore left voluntarily.
const NATS_GRACE: &str = "110s";
const LEAVE_LIMIT: Duration = Duration::from_secs(90);

/// Terminates a role's sessions that presented one of these certificates.
const END_SESSIONS: &str = "select pg_terminate_backend(pid) from pg_stat_ssl join pg_stat_activity using (pid)
     where usename = $1 and client_serial::text = any($2)";

/// Counts how many of a service's two pools, for its work and for its relay, have a session with a certificate other than these.
const POOLS_RENEWED: &str = "select count(distinct application_name) from pg_stat_ssl join pg_stat_activity using (pid)
     where usename = $1 and client_serial::text <> all($2)";

/// Sends SIGTERM to a process, which must exit successfully within its drain time. Waits until its successor is ready.
pub(crate) async fn replace(replica: &Replica) -> Result<()> {
    let status = replica.term().await?;
    ensure!(status.success(), "{} ended with {status}: {}", replica.name(), replica.log_tail(20));
    replica.ready().await.with_context(|| format!("after {} was asked to finish", replica.name()))
}

/// Restarts a service's replicas one at a time, so that one of them is always running.
async fn restart_in_turn(shop: &Shop, service: Service) -> Result<()> {
    for replica in shop.replicas(service) {
        replace(replica).await?;
    }
    Ok(())
}

/// The other services go through a rolling restart during each rollout.
#[test]
fn an_upgrade_a_rollback_and_an_upgrade_again_lose_and_repeat_nothing() -> Result<()> {
    run(async {
        let shop = shop("releases").replicas(2).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let rollouts = async {
            for release in RELEASES {
                let rollout = async {
                    for replica in shop.replicas(Service::Orders) {
                        replica.roll_to(release).await?;
                    }
                    Ok(())
                };
                let [payments, inventory] =
                    [Service::Payments, Service::Inventory].map(|it| restart_in_turn(&shop, it));
                tokio::try_join!(rollout, payments, inventory)?;
                // Make each release publish a cancellation in its own revision.
                let declined = workload.place(&shop, Flow::Declined).await?;
                shop.end(&[declined]).await?;
            }
            Ok(())
        };
        shop.under_load(&workload, rollouts).await?;
        // An order ends before its cancellation is published.
        shop.quiet().await?;

        for replica in shop.all_replicas() {
            let ended = replica.ended();
            ensure!(ended.len() == RELEASES.len(), "{} also ended unasked: {ended:?}", replica.name());
        }

        // The newer release's data has survived the rollback to the older one.
        let noted = shop.servers().count(Service::Orders, "select count(*) from orders where cancelled_by is not null");
        let noted = usize::try_from(noted.await?)?;
        let stream = shop.stream().await?;
        let cancelled = |revision: &str| {
            let schema = format!("urn:mesh:schema:orders.order_cancelled:1:{revision}");
            stream.iter().filter(|event| event.header("ce-dataschema") == Some(schema.as_str())).count()
        };
        ensure!(
            noted >= 2 && cancelled("3") == noted,
            "{noted} rows and {} events have `cancelled_by`",
            cancelled("3")
        );
        ensure!(cancelled("2") > 0, "the older release has cancelled nothing");
        shop.finish().await
    })
}

#[test]
fn nats_servers_are_replaced_one_by_one_under_load() -> Result<()> {
    run(async {
        let options = NatsOptions::new().setting("lame_duck_grace_period", json!(NATS_GRACE));
        let shop = shop("nats-roll").nats(options).clustered().ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        let roll = async {
            let cluster = shop.servers().broker().cluster()?;
            for node in cluster.nodes() {
                node.retire();
                wait::until("a nats-server that every service has left", LEAVE_LIMIT, || are_gone(node)).await?;
                // No client is left, but the server would still wait for its grace period.
                node.process().interrupt();
                node.process().wait_exit(RETURN_LIMIT).await?;
                node.restart().await?;
                cluster.ready().await?;
                // Wait for the official chart's readiness condition: the node's stream replicas are current.
                wait::until("a nats-server with current streams", RETURN_LIMIT, || async {
                    let health = node.monitor("/healthz").await.map_err(|error| error.to_string())?;
                    if health["status"] == "ok" { Ok(()) } else { Err(health.to_string()) }
                })
                .await?;
            }
            Ok(())
        };
        shop.under_load(&workload, roll).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

/// Succeeds if no service is connected to this nats-server.
async fn are_gone(node: &Nats) -> Result<(), String> {
    if !node.process().is_running() {
        // The server has already exited, because it had no clients.
        return Ok(());
    }
    let state = node.monitor("/connz").await.map_err(|error| error.to_string())?;
    let names = state["connections"].as_array().into_iter().flatten().filter_map(|client| client["name"].as_str());
    let services = Service::ALL.map(|service| format!("{service}/"));
    let there: Vec<&str> = names.filter(|name| services.iter().any(|service| name.starts_with(service))).collect();
    if there.is_empty() { Ok(()) } else { Err(there.join(", ")) }
}

#[test]
fn keys_and_certificates_are_replaced_under_load_without_a_restart() -> Result<()> {
    run(async {
        let shop = shop("rotation").secured().ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        let rotation = async {
            rotate_nats_credentials(&shop).await?;
            for service in Service::ALL {
                rotate_database_certificate(&shop, service).await?;
            }
            Ok(())
        };
        shop.under_load(&workload, rotation).await?;
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

/// Rotates in the order of `docs/security.md`: add the new keys to the server, give them to the services, remove the old keys.
async fn rotate_nats_credentials(shop: &Shop) -> Result<()> {
    let nats = shop.nats();
    let authority = nats.tls_files().context("a server without TLS")?;
    let before = shown(shop).await?;
    let old = nats.setting("authorization")["users"].as_array().cloned().context("a server without users")?;
    let mut new = old.clone();
    let mut secrets = Vec::new();
    for service in Service::ALL {
        let own = KeyPair::from_seed(std::fs::read_to_string(nats.creds_file(service.name())?)?.trim())?.public_key();
        let user = new.iter_mut().find(|user| user["nkey"] == own).context("a service without a user")?;
        let pair = KeyPair::new_user();
        user["nkey"] = json!(pair.public_key());
        secrets.push((service, pair));
    }
    let both: BTreeSet<String> = old.iter().chain(&new).map(Value::to_string).collect();
    let both: Vec<Value> = both.iter().map(|user| serde_json::from_str(user)).collect::<Result<_, _>>()?;
    nats.reconfigure("authorization", json!({ "users": both })).await?;
    for (service, pair) in &secrets {
        let mounted = shop.servers().secrets(*service)?;
        mounted.nats.replace(&[("nats.creds", &pair.seed()?)])?;
        mounted.nats_client.renew(&authority.sign(service.name())?)?;
    }
    nats.reconfigure("authorization", json!({ "users": new })).await?;
    for (service, pair) in &secrets {
        let awaited = format!("{service} with its new key and certificate");
        wait::until(&awaited, RETURN_LIMIT, || async {
            let now = shown(shop).await.map_err(|error| format!("{error:#}"))?;
            let own: Vec<_> = now.iter().filter(|(_, key, _)| *key == pair.public_key()).collect();
            let renewed = own.iter().all(|(_, _, certificate)| before.iter().all(|(_, _, old)| old != certificate));
            if !own.is_empty() && renewed { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await?;
    }
    Ok(())
}

/// The name, key and certificate of each NATS connection.
async fn shown(shop: &Shop) -> Result<Vec<(String, String, String)>> {
    let state = shop.nats().monitor("/connz?auth=true").await?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let connection = |connection: &Value| {
        let certificate = &connection["tls_peer_certs"][0]["cert_sha256"];
        (text(&connection["name"]), text(&connection["authorized_user"]), text(certificate))
    };
    Ok(state["connections"].as_array().into_iter().flatten().map(connection).collect())
}

async fn rotate_database_certificate(shop: &Shop, service: Service) -> Result<()> {
    let authority = shop.servers().postgres(service)?.tls_files().context("a server without TLS")?;
    let mut database = PgConnection::connect(&shop.servers().superuser_url(service)).await?;
    let before = serials(&mut database, service).await?;
    ensure!(!before.is_empty(), "{service} shows its database no certificate");
    shop.servers().secrets(service)?.database_client.renew(&authority.sign(service.name())?)?;
    let old: Vec<String> = before.iter().cloned().collect();
    let database = tokio::sync::Mutex::new(database);
    wait::until(&format!("{service} with its new certificate"), RETURN_LIMIT, || async {
        let mut database = database.lock().await;
        // A session that was opening during the rotation may have read the old files, so repeat until none is left.
        let ended = sqlx::query(END_SESSIONS).bind(service.name()).bind(&old).execute(&mut *database).await;
        ended.map_err(|error| error.to_string())?;
        let now = serials(&mut database, service).await.map_err(|error| error.to_string())?;
        let pools = sqlx::query_scalar(POOLS_RENEWED).bind(service.name()).bind(&old).fetch_one(&mut *database).await;
        let pools: i64 = pools.map_err(|error| error.to_string())?;
        if pools == 2 && now.is_disjoint(&before) { Ok(()) } else { Err(format!("{pools} pools, {now:?}")) }
    })
    .await?;
    Ok(())
}

/// The serial numbers of the certificates that a service's sessions presented.
async fn serials(database: &mut PgConnection, service: Service) -> sqlx::Result<BTreeSet<String>> {
    let shown = "select client_serial::text from pg_stat_ssl join pg_stat_activity using (pid)
                 where usename = $1 and client_serial is not null";
    Ok(sqlx::query_scalar(shown).bind(service.name()).fetch_all(database).await?.into_iter().collect())
}
