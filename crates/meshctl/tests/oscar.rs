//! Runs `examples/oscar`, whose shop is an application that was written without Sagamesh, and is installed from PyPI.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use rig::{Dev, Project, checkout, expect, until};

const ALLOCATED: &str = "select num_allocated from partner_stockrecord";

/// Starts a copy of the example, with a book in its catalogue.
async fn start() -> Dev {
    let project = Project::new("oscar").env("CARGO", "false");
    project.copy_from("examples/oscar").await;
    project.replace("requirements.txt", "../../libraries", checkout("libraries").to_str().unwrap());
    project.expect(0, "sync --check").await;
    let dev = Dev::start(&project, "dev --without observer").await;
    let mut load = dev.command(dev.root.join(".venv/bin/python"));
    let url = dev.processes("shop").remove(0).database_url.unwrap();
    load.args(["manage.py", "loaddata", "catalogue.json"]).env("MESH_DATABASE_URL", url);
    expect(0, load).await;
    dev
}

/// Buys books for £40 each through Oscar's own pages, and returns the order's number.
async fn buy(dev: &Dev, quantity: u32) -> String {
    let mut customer = dev.command("python3");
    customer.args(["customer.py", &dev.url("shop", ""), &quantity.to_string()]);
    expect(0, customer).await.out.trim().to_owned()
}

#[tokio::test]
async fn a_refused_order_is_cancelled_and_its_stock_released() {
    let dev = start().await;
    let shop = dev.database("shop").await;
    until(&shop, "select count(*) >= 94 from pg_tables where schemaname = 'public'", true).await;
    for (quantity, end, status) in [(2, "OrderAccepted", "Accepted"), (3, "OrderCancelled", "Cancelled")] {
        let number = buy(&dev, quantity).await;
        dev.until_printed(&format!("flows show {number}"), &format!("with {end}")).await;
        until(&shop, &format!("select status from order_order where number = '{number}'"), status).await;
        until(&shop, ALLOCATED, 2).await;
    }
    dev.expect(0, "doctor").await;
    dev.shutdown().await;
}

#[test]
fn the_shop_has_at_most_a_hundred_lines_of_ours() {
    let files = ["manage.py", "shop/mesh.py", "shop/settings.py", "shop/urls.py"];
    let text = files.map(|file| std::fs::read_to_string(checkout("examples/oscar").join(file)).unwrap()).concat();
    assert!(text.lines().count() <= 100, "{} lines", text.lines().count());
}
