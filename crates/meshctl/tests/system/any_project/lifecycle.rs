//! Services can be added and removed under any name that `new` accepts. These tests compile nothing.

use std::fs;

use charts::{Helm, Values};
use rig::travel::{OPERATOR, World};
use rig::{Dev, Project, checkout};
use sagamesh_testkit::install::HelmMajor;
use serde_json::{Value, json};

async fn init(world: &World, arguments: &str) {
    let mut init = world.command("elsewhere", &format!("init {arguments} --mesh"));
    init.arg(checkout(""));
    rig::expect(0, init).await;
}

fn read(world: &World, path: &str) -> String {
    fs::read_to_string(world.path(path)).unwrap()
}

#[tokio::test]
async fn a_name_is_accepted_in_any_spelling_that_new_accepts() {
    let world = World::new(&OPERATOR).await;
    init(&world, "my_shop --service order-history").await;
    let shop = "elsewhere/my_shop";
    for line in [
        "new event OrderFiled --service order-history --no-sync",
        "new subscriber FileOrder --service OrderHistory --on orders.placed --key id --no-sync",
        "new service target --no-sync",
        "new event TargetMet --service target --no-sync",
        "nats keys keys --user order-history --user other-team",
    ] {
        world.expect(0, shop, line).await;
    }
    assert!(read(&world, &format!("{shop}/events/src/order_filed.rs")).contains(r#"domain = "order_history""#));
    for seed in ["order_history.nk", "other-team.nk"] {
        assert!(world.path(&format!("{shop}/keys/{seed}")).is_file(), "{seed}");
    }
    assert!(read(&world, &format!("{shop}/README.md")).contains("--namespace my-shop`"));

    // The release's name has a hyphen, and the name of the consumer that it scales on has an underscore.
    let file = world.path(&format!("{shop}/helm/values/order_history.yaml"));
    let values = Values::new().file(file.to_str().unwrap()).release("order-history").set("nats.url=nats://nats:4222");
    let values = values.set("image.tag=1,autoscaling.mode=keda").set("autoscaling.keda.monitoringEndpoint=nats:8222");
    let text = Helm::find(HelmMajor::Four).await.unwrap().template("service", &values).unwrap().text;
    assert!(text.contains(r#"consumer: "order_history""#), "{text}");
}

#[tokio::test]
async fn dev_starts_services_whose_names_postgresql_reserves() {
    let dev = Dev::new(&Project::new("reserved"));
    let names = ["public", "none", "pg_stats", "template0", "template1"];
    let table = |name: &str| format!("[services.{name}]\ncommand = [\"sleep\", \"600\"]\n");
    let file = format!("[project]\nname = \"reserved\"\n{}", names.map(table).concat());
    dev.write("mesh.toml", &file);

    let record = dev.json(0, "dev --seconds 0 --without observer").await;
    for name in names {
        let url = record["services"][name][0]["database_url"].as_str().unwrap();
        assert!(url.ends_with(&format!("/service-{name}")), "{url}");
    }
}

#[tokio::test]
async fn sync_names_the_command_that_removes_the_files_of_deleted_services() {
    let world = World::new(&OPERATOR).await;
    init(&world, "mine").await;
    let mine = "elsewhere/mine";
    fs::remove_dir_all(world.path(&format!("{mine}/services"))).unwrap();
    fs::write(world.path(&format!("{mine}/mesh.toml")), "[project]\nname = \"mine\"\n").unwrap();

    let command = "sync --remove flights --remove hotels --remove trips";
    for (code, line) in [(0, "sync"), (1, "check --only generated")] {
        let ran = world.expect(code, mine, line).await;
        assert!(ran.out.contains(&format!("`meshctl {command}`")), "{ran:?}");
    }
    assert!(world.expect(0, mine, command).await.err.contains("`traveller` is not masked any more"));
    world.expect(0, mine, "check --only generated").await;

    for gone in [
        "contracts/catalogue",
        "contracts/needs",
        "contracts/asyncapi",
        "contracts/asyncapi.json",
        "nats/consumers",
        "helm",
    ] {
        assert!(!world.path(&format!("{mine}/{gone}")).exists(), "{gone}");
    }
    for (file, expected) in [
        ("contracts/personal.json", json!({ "fields": [] })),
        ("contracts/schemas/lock.json", json!({})),
        ("nats/users.json", json!({ "users": [] })),
    ] {
        assert_eq!(
            serde_json::from_str::<Value>(&read(&world, &format!("{mine}/{file}"))).unwrap(),
            expected,
            "{file}"
        );
    }
    world.expect(0, mine, "streams apply").await;
    world.expect(0, mine, "doctor").await;
}
