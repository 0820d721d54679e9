//! A database loses commits through a failover or a restore, and its service recovers automatically.

use acceptance::shop::{End, Service, Shop, Workload};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::mail_letters::meshctl;
use crate::sweep::HIT_LIMIT;
use crate::{ACK_WAIT, run, shop};

#[test]
fn every_order_ends_once_after_failover_to_a_lagging_replica() -> Result<()> {
    run(async {
        let shop = shop("failover").own_postgres().ack_wait(ACK_WAIT).start().await?;
        let workload = Workload::prepare(&shop).await?;
        let pids = shop.pids().await?;
        for service in Service::ALL {
            ensure!(shop.metric(service, "database_rolled_back").await? == 0);
            let mut ended = Ok(());
            let lag = async { ended = async { shop.end(&workload.place_each(&shop).await?).await }.await };
            shop.under_light_load(&workload, shop.fail_over(service, lag)).await?;
            ended?;
            shop.end(&workload.place_each(&shop).await?).await?;
            ensure!(shop.lost_by(service).await? >= 6, "{service} has not noticed what it lost");
            ensure!(shop.metric(service, "database_rolled_back").await? == 1);
            // The status that `meshctl doctor` displays.
            let status = shop.ask(service, "status", &json!({})).await?.to_string();
            ensure!(status.contains("the database went back in time"), "{status}");
        }
        ensure!(shop.pids().await? == pids, "a service was restarted");
        shop.finish().await
    })
}

#[test]
fn recovered_orders_keep_their_timestamps_and_deadlines() -> Result<()> {
    const DEADLINES: &str = "select sum(floor(extract(epoch from deadline_at) * 1000))::bigint from flow_state";
    run(async {
        let shop = shop("restore-times").start().await?;
        let workload = Workload::prepare(&shop).await?;
        let no_checkpoint = "select count(*) from mesh.history where checkpoint is null";
        shop.servers().until_none(Service::Orders, "a checkpoint", no_checkpoint, HIT_LIMIT).await?;
        back_up(&shop, Service::Orders).await?;
        let placed = workload.place_each(&shop).await?;
        shop.end(&placed).await?;
        shop.quiet().await?;
        let read = async || -> Result<(Vec<Value>, i64)> {
            let mut orders = Vec::new();
            for order in &placed {
                orders.push(shop.order(order.order_id).await?);
            }
            Ok((orders, shop.servers().count(Service::Orders, DEADLINES).await?))
        };
        let before = read().await?;

        restore_backup(&shop, Service::Orders).await?;
        shop.replica(Service::Orders).up();
        let recovering = "select count(*) from mesh.history where recovered_at is null";
        shop.servers().until_none(Service::Orders, "the recovery", recovering, HIT_LIMIT).await?;

        let after = read().await?;
        ensure!(after == before, "the orders were {before:?}, and are {after:?}");
        shop.finish().await
    })
}

/// The durable consumer is recreated, as it would be at another site.
#[test]
fn open_orders_in_a_backup_end_as_before_instead_of_timing_out() -> Result<()> {
    run(async {
        let shop = shop("restore-orders").start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        let orders = shop.replica(Service::Orders);
        let payments = shop.replica(Service::Payments);
        // Without payments no order ends, unless its customer cancels it.
        payments.down().await?;
        let mut placed = workload.place_each(&shop).await?;
        let open = placed.iter().filter(|order| order.end != End::Cancelled("customer")).count();
        back_up(&shop, Service::Orders).await?;
        payments.up();
        placed.extend(workload.place_each(&shop).await?);
        shop.end(&placed).await?;
        shop.quiet().await?;

        restore_backup(&shop, Service::Orders).await?;
        let answer = shop.nats().admin().await?.request("$JS.API.CONSUMER.DELETE.EVT.orders", "".into()).await?;
        ensure!(serde_json::from_slice::<Value>(&answer.payload)?["success"] == true, "{answer:?}");
        let servers = shop.servers();
        meshctl(&shop, &["streams", "apply", "--dir", &servers.declarations().to_string_lossy()]).await?;
        // Simulate a backup that is older than the deadlines, which are one hour in this shop.
        let age = "update mesh.scheduled set due_at = due_at - interval '1 day'";
        servers.execute(Service::Orders, age.to_owned()).await?;
        let overdue = "select count(*) from mesh.scheduled where due_at <= now()";
        let overdue = usize::try_from(servers.count(Service::Orders, overdue).await?)?;
        ensure!(open > 0 && overdue == open, "{open} orders were open, {overdue} are overdue in the backup");
        orders.up();

        shop.end(&placed).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        shop.finish().await
    })
}

/// Stops a service, copies its database, and starts the service again.
async fn back_up(shop: &Shop, service: Service) -> Result<()> {
    let replica = shop.replica(service);
    replica.down().await?;
    shop.servers().disconnect(service).await;
    shop.servers().postgres(service)?.execute(&format!("create database backup template {service}")).await?;
    replica.up();
    replica.ready().await
}

/// Stops a service, and replaces its database with the copy.
async fn restore_backup(shop: &Shop, service: Service) -> Result<()> {
    shop.replica(service).down().await?;
    let postgres = shop.servers().postgres(service)?;
    postgres.execute(&format!("drop database {service} with (force)")).await?;
    Ok(postgres.execute(&format!("create database {service} template backup owner {service}")).await?)
}
