//! The shop of a release is upgraded to today's build, rolled back and upgraded again, one replica at a time and under load.
//!
//! It needs the release's programs, so run it with `cargo xtask released rollout COMMIT`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use acceptance::shop::{Bed, End, Request, Service, Shop, Workload, order_request};
use anyhow::{Context, Result, ensure};
use sagamesh::clock::{Clock, System};

const TODAY: &str = env!("CARGO_BIN_EXE_shop-under-test");

/// An order that was placed with an idempotency key.
struct Keyed {
    request: Request,
    reply: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_build_loses_a_flow_or_repeats_the_effect_of_a_key() -> Result<()> {
    let checkout = PathBuf::from(std::env::var_os("RELEASE_CHECKOUT").context("run `cargo xtask released rollout`")?);
    let released = checkout.join("target/debug/shop-under-test");
    // Each new process runs the build that this link names when it starts.
    let folder = sagamesh_testkit::scratch::dir("rollout")?;
    let link = folder.path().join("shop");
    symlink(&released, &link)?;
    let bed = Bed { program: link.display().to_string().leak(), directory: env!("CARGO_TARGET_TMPDIR") };
    let shop = Shop::builder(bed, "rollout").replicas(2).declared_in(checkout.join("nats")).start().await?;
    let workload = Workload::prepare(&shop).await?;

    let mut keyed = vec![place(&shop).await?];
    let rollouts = async {
        for build in [Path::new(TODAY), &released, Path::new(TODAY)] {
            fs::remove_file(&link)?;
            symlink(build, &link)?;
            for index in 0..2 {
                for service in Service::ALL {
                    shop.replicas(service)[index].roll_to(service.name()).await?;
                }
                keyed.push(place(&shop).await?);
                repeat(&shop, &keyed, build == Path::new(TODAY) && index == 1).await?;
            }
        }
        Ok(())
    };
    shop.under_load(&workload, rollouts).await?;
    shop.quiet().await?;

    let placed = shop.record().orders.len();
    let stored = shop.servers().count(Service::Orders, "select count(*) from orders").await?;
    ensure!(usize::try_from(stored)? == placed, "{placed} requests have made {stored} orders");
    println!("{placed} orders; the statuses of all responses: {:?}", shop.answers());
    shop.finish().await
}

async fn place(shop: &Shop) -> Result<Keyed> {
    let customer = shop.customer("EUR", 10_000).await?;
    let sku = shop.stocked(10).await?;
    let request = order_request(customer, "EUR", &[(&sku, 1, 100)]).key(System.draw_id());
    let reply = shop.settle(&request).await?;
    shop.ends(shop.accepted(&reply)?, End::Confirmed).await?;
    Ok(Keyed { request, reply: reply.text })
}

/// Each repeat gets its first reply. The release may also ask the client to try again, because it cannot read a newer build's reply.
async fn repeat(shop: &Shop, keyed: &[Keyed], is_upgraded: bool) -> Result<()> {
    for Keyed { request, reply } in keyed {
        // The replicas take turns, also with the load, so several tries reach both.
        for _ in 0..4 {
            let repeated = shop.send(request).await?;
            let is_postponed = repeated.status == 503 && !is_upgraded;
            ensure!(is_postponed || repeated.text == *reply, "{reply} has become {}", repeated.text);
        }
    }
    Ok(())
}
