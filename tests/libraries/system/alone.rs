//! Tests a project without the other team's services: `dev publish`, demo steps with an event, and what `explore` then says.

use rig::{Dev, Project, until};
use serde_json::{Value, json};

use crate::suite::language::{python_project, succeeds};

const EVENTS: &str = r#"
from uuid import UUID
from pydantic import BaseModel
from sagamesh import Event, Service
from sagamesh.psycopg import Psycopg, Tx
class Placed(Event, service="shop", key="id", entry=True):
    id: UUID
    euros: int
    zip: str
class Done(Event, service="shop", key="id", end=True):
    id: UUID
class Refunded(Event, service="bank", key="id", undo=True):
    id: UUID
class Charged(Event, service="bank", key="id", undone_by=Refunded):
    id: UUID
"#;

const SHOP: &str = r#"
class Order(BaseModel):
    id: UUID
@service.operation("POST /orders")
def place(tx: Tx[Placed], body: Order) -> None:
    tx.publish(Placed(id=body.id, euros=1, zip="1"))
@service.subscriber()
def finish(tx: Tx[Done], event: Charged) -> None:
    tx.publish(Done(id=event.id))
"#;

const BANK: &str = r#"
@service.subscriber()
def charge(tx: Tx[Charged | Refunded], event: Placed) -> None:
    assert event.euros == 5
    tx.publish(Charged(id=event.id))
"#;

const SHOP_DEMO: &str = "{ title = 'Order', service = 'shop', path = '/orders', \
                         body.id = '01900000-0000-7000-8000-00000000000a' }, { title = 'Answer', event = 'bank.charged' }";
const BANK_DEMO: &str = "{ title = 'Order', event = 'shop.placed', body.euros = 5 }";

/// The projects `shop` and `bank`, which have pulled each other's contracts. Commands run in the folder of `team`.
async fn in_project_of(team: &str) -> Project {
    let mut project = python_project().await;
    for (name, code, demo) in [("shop", SHOP, SHOP_DEMO), ("bank", BANK, BANK_DEMO)] {
        let file = format!(
            "project.name = '{name}'\ndemo.requests = [{demo}]\n[services.{name}]\ncommand = ['python3', 'main.py']\n\
             describe = ['python3', 'main.py', 'describe']\nsubscribers = 'subscribers.toml'\n"
        );
        project.write(&format!("{name}/mesh.toml"), &file);
        project.write(
            &format!("{name}/main.py"),
            &format!("{EVENTS}service = Service('{name}', Psycopg()){code}service.main()"),
        );
        project.expect(0, &format!("sync --project {name}")).await;
    }
    project.expect(0, "contracts pull bank --no-sync --project shop").await;
    project.expect(0, "contracts pull shop --no-sync --project bank").await;
    project.root.push(team);
    project
}

fn assert_checks_need(report: &Value, team: &str, state: &str) {
    for check in ["ends", "undos", "stalls"] {
        let entry = report["checklist"].as_array().unwrap().iter().find(|entry| entry["check"] == check).unwrap();
        assert_eq!(entry["state"], state, "{report:#}");
        assert!(
            entry["reasons"].to_string().contains(&format!("needs {team}: add its project with --with")),
            "{entry}"
        );
    }
}

#[tokio::test]
async fn dev_publishes_a_checked_sample_and_runs_another_project_without_syncing_it() {
    let project = in_project_of("bank").await;
    let mut bank = Dev::start(&project, "dev --without observer --dir nats --dir ../shop/nats").await;
    let pool = bank.database("bank").await;
    let address = bank.record().nats.url;
    bank.project.variables.push(("MESH_NATS_URL", (&address).into()));
    for (arguments, problem) in [
        ("shop.placed --set euro=5", "did you mean `euros`?"),
        ("shop.placed --set euros=five", "body/euros"),
        ("shop.placd", "did you mean `shop.placed`?"),
        ("bank.charged", "bank runs here"),
        ("shop.placed --state-dir elsewhere", "only in a dev run"),
        (format!("shop.placed --nats-url {address}").as_str(), "takes no address"),
    ] {
        let refusal = bank.expect(2, &format!("dev publish {arguments}")).await.err;
        assert!(refusal.contains(problem), "{arguments}: {refusal}");
    }
    let published = bank.json(0, "dev publish shop.placed --set euros=5 --set zip=10115").await;
    assert_eq!(published["data"], json!({ "id": published["key"], "euros": 5, "zip": "10115" }));
    until(&pool, "select count(*) from mesh.outbox_sent", 1).await;
    bank.shutdown().await;

    // A sync of the shop would now rewrite a schema.
    bank.replace("../shop/main.py", "zip: str", "zip: str\n    note: str | None = None");
    let checksums = "find ../shop -type f -exec cksum {} + | sort";
    let before = succeeds(&bank, &bank.root, checksums).await;
    bank.spawn("dev --without observer --with ../shop").await;
    bank.until_printed(&format!("flows show {}", published["key"].as_str().unwrap()), "finished with Done").await;
    bank.shutdown().await;
    assert_eq!(succeeds(&bank, &bank.root, checksums).await, before);
}

#[tokio::test]
async fn a_project_that_only_subscribes_passes_unless_its_subscriber_fails() {
    let bank = in_project_of("bank").await;
    assert_eq!(bank.json(0, "demo").await["requests"][0]["needs"], json!(["shop"]));
    assert_checks_need(&bank.json(0, "explore --strict").await, "shop", "other_team");

    bank.replace("main.py", "assert event.euros == 5", "raise Reject('no account')");
    bank.replace("main.py", "import Event,", "import Event, Reject,");
    let printed = bank.expect(1, "demo").await.out;
    assert!(printed.contains("FAILED: bank/charge with shop.placed.v1"), "{printed}");
    bank.replace("mesh.toml", "body.euros", "body.cents");
    assert!(bank.expect(2, "demo").await.err.contains("the step `Order`"));
}

#[tokio::test]
async fn explore_skips_the_checks_of_a_flow_with_another_teams_effect() {
    let report = in_project_of("shop").await.json(1, "explore").await;
    assert_checks_need(&report, "bank", "skipped");
    assert_eq!(report["flows"][0]["captured_state"], "finished with Done");
    assert_eq!(report["flows"][0]["failed_orders"], 0);
}
