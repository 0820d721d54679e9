//! Runs `examples/oscar`, whose shop is an application that was written without Sagamesh, and is installed from PyPI.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

use rig::http::reserve_port;
use rig::{Project, checkout, execute, expect, until};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions};
use sqlx::PgPool;

const ALLOCATED: &str = "select num_allocated from partner_stockrecord";

/// A mistake that shows only while a row of Oscar's own tables has a certain value.
const WEEKS_LEFT: &str = "stock.num_in_stock // stock.low_stock_threshold";
const FIXED: &str = "stock.num_in_stock // (stock.low_stock_threshold or 1)";

/// A copy of the example, whose services run on servers of their own.
struct Site {
    _services: [ChildProcess; 2],
    project: Project,
    address: std::net::SocketAddr,
    shop: PgPool,
    postgres: Postgres,
    _nats: Nats,
}

impl Site {
    /// Starts it with the mistake, and with a book in its catalogue.
    async fn start() -> Self {
        let postgres = Postgres::start(PostgresOptions::new().without_fsync().setting("wal_keep_size", "128MB"));
        let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new().default_sync()), postgres).unwrap();
        let project = Project::new("oscar").env("CARGO", "false").env("MESH_NATS_URL", nats.url());
        project.copy_from("examples/oscar").await;
        project.replace("requirements.txt", "../../libraries", checkout("libraries").to_str().unwrap());
        project.expect(0, "check --only generated").await;
        let accept = "    tx.publish(OrderAccepted(";
        let stock = "    stock = locked_order(event.number).lines.get().stockrecord";
        project.replace("shop/mesh.py", accept, &format!("{stock}\n    print({WEEKS_LEFT})\n{accept}"));
        project.replace(
            "shop/mesh.py",
            "@service.subscriber()\ndef accept",
            "@service.subscriber(attempts=1)\ndef accept",
        );
        project.expect(0, "sync").await;
        project.expect(0, "streams apply").await;

        let address = reserve_port().local_addr().unwrap();
        let start = async |service: &str| {
            postgres.create_role_database(service, service).await.unwrap();
            let run = project.program(&format!("run {service} --migrate"));
            let run = if service == "shop" { run.env("MESH_LISTEN", address.to_string()) } else { run };
            ChildProcess::spawn(run.env("MESH_DATABASE_URL", postgres.url_for(service, service))).unwrap()
        };
        let services = [start("shop").await, start("risk").await];
        project.until("doctor", |ran| ran.out.matches("1 of 1 replicas").count() == 2).await;
        let url = postgres.url_for("shop", "shop");
        let mut load = project.command(project.root.join(".venv/bin/python"));
        load.args(["manage.py", "loaddata", "catalogue.json"]).env("MESH_DATABASE_URL", &url);
        expect(0, load).await;
        Self {
            _services: services,
            project,
            address,
            shop: PgPool::connect(&url).await.unwrap(),
            postgres,
            _nats: nats,
        }
    }

    /// Buys books for £40 each through Oscar's own pages, and returns the order's number.
    async fn buy(&self, quantity: u32) -> String {
        let mut customer = self.project.command("python3");
        customer.args(["customer.py", &format!("http://{}", self.address), &quantity.to_string()]);
        expect(0, customer).await.out.trim().to_owned()
    }

    async fn set_threshold(&self, books: u32) {
        execute(&self.shop, &format!("update partner_stockrecord set low_stock_threshold = {books}")).await;
    }
}

#[tokio::test]
async fn orders_are_accepted_or_cancelled_and_an_incident_becomes_a_test() {
    let site = Site::start().await;
    let Site { project, shop, postgres, .. } = &site;
    until(shop, "select count(*) >= 94 from pg_tables where schemaname = 'public'", true).await;
    let backup = postgres.back_up().await.unwrap();
    site.set_threshold(0).await;
    let failed = site.buy(1).await;
    until(shop, "select count(*) from mesh.dead_letter where detail ~ 'ZeroDivisionError'", 1).await;

    site.set_threshold(5).await;
    for (quantity, end, status) in [(2, "OrderAccepted", "Accepted"), (3, "OrderCancelled", "Cancelled")] {
        let number = site.buy(quantity).await;
        project.until_printed(&format!("flows show {number}"), &format!("with {end}")).await;
        until(shop, &format!("select status from order_order where number = '{number}'"), status).await;
        until(shop, ALLOCATED, 3).await;
    }

    // These are the commands of the page on replay.
    let captured = project.json(0, "capture --dead shop/1 --raw -o failed.jsonl").await;
    let time = captured["restore_to"].as_str().unwrap().replace('T', " ").replace('Z', "+00");
    let copy = postgres.recover(&backup, &time).await.unwrap();
    project.dump(&copy.url("shop"), "shop.dump").await;
    let replay = "replay failed.jsonl --from shop=shop.dump --standalone flows/no_threshold.jsonl --yes";
    project.expect(0, replay).await.assert_printed("the failure is reproduced");
    project.replace("shop/mesh.py", WEEKS_LEFT, FIXED);
    let fixed = project.expect(0, &format!("{replay} --update")).await;
    fixed.assert_printed("replayed: handled\n  the flow was reproduced before");
    fixed.assert_printed("= finished with OrderAccepted");

    let test = project.read("flows/no_threshold.jsonl");
    assert!(test.len() < 100_000 && test.contains(&failed), "{test}");
    assert!(["ada@example.org", "High Street", "N1 9GU"].iter().all(|real| !test.contains(real)), "{test}");
    project.replace("shop/mesh.py", FIXED, WEEKS_LEFT);
    project.expect(1, "replay flows/no_threshold.jsonl").await.assert_printed("ZeroDivisionError");
    project.replace("shop/mesh.py", WEEKS_LEFT, FIXED);
    project.replace("shop/mesh.py", r#"set_status("Accepted")"#, r#"set_status("Cancelled")"#);
    project.expect(1, "replay flows/no_threshold.jsonl").await.assert_printed("field rows.order_order.status");
}

#[test]
fn the_shop_has_at_most_a_hundred_lines_of_ours() {
    let files = ["manage.py", "shop/mesh.py", "shop/settings.py", "shop/urls.py"];
    let text = files.map(|file| std::fs::read_to_string(checkout("examples/oscar").join(file)).unwrap()).concat();
    assert!(text.lines().count() <= 100, "{} lines", text.lines().count());
}
