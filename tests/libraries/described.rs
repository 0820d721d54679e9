//! Tests `sync` on programs that describe themselves. Each program is a shell script that copies a file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rig::{Project, each};
use serde_json::{Value, json};

const SCHEMA: &str = "contracts/schemas/orders.order_placed/v1/r1.schema.json";
const SAFE: i64 = (1 << 53) - 1;

/// The table of a service whose `describe.sh` is in a directory of its name.
fn table(service: &str, types: &str) -> String {
    format!(
        "[services.{service}]\ndirectory = '{service}'\ncommand = ['none']\ndescribe = ['sh', 'describe.sh']\n\
         subscribers = 'subscribers.toml'\ntypes = '{types}'\n"
    )
}

/// `guard` is a command that has to succeed first, as an import has to.
fn describe(project: &Project, service: &str, guard: &str, description: &Value) {
    project.write(&format!("{service}/describe.sh"), &format!("{guard} && cp description.json \"$MESH_DESCRIPTION\""));
    project.write(&format!("{service}/description.json"), &description.to_string());
}

fn shop() -> Project {
    let project = Project::without_cargo();
    project.write("mesh.toml", &format!("[project]\nname = 'shop'\n{}", table("orders", "events.ts")));
    describe(&project, "orders", "true", &orders(&zod()));
    project
}

fn orders(schema: &Value) -> Value {
    let placed = "orders.order_placed.v1";
    json!({
        "protocol": 1, "library": env!("CARGO_PKG_VERSION"), "service": "orders",
        "events": [{ "type": placed, "revision": 1, "key": "id", "outcome": ["entry", "end"], "personal": ["email"], "schema": schema }],
        "subscribers": [{ "name": "index", "event": placed, "attempts": 3, "reads": { "type": "object" } }],
        "sagas": [{ "name": "order", "personal": ["phone"], "steps": [{ "name": "order-on-placed", "event": placed, "reads": { "type": "object" } }] }],
        "operations": [{ "name": "place", "route": "POST /orders", "publishes": [placed] }],
        "crons": [{ "name": "restock", "schedule": "0 6 * * *", "latest_only": true, "publishes": [placed] }],
        "flows": [{ "name": "order", "entry": "orders.order_placed", "terminal": ["orders.order_placed"], "steps": [] }],
    })
}

/// One type, as Zod writes it.
fn zod() -> Value {
    let count = json!({ "description": "How many.", "type": "integer", "exclusiveMinimum": 0, "maximum": SAFE });
    let line = json!({ "description": "A line.", "type": "object", "properties": { "title": count }, "required": ["title"], "additionalProperties": false });
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema", "description": "An order. */ \"\"\"", "type": "object",
        "properties": {
            "id": { "description": "The order.", "type": "string", "format": "uuid", "pattern": "^[0-9a-f-]{36}$" },
            "email": { "description": "The buyer.", "anyOf": [{ "type": "string", "format": "email", "pattern": "^(?!\\.).+$" }, { "type": "null" }] },
            "lines": { "description": "The lines.", "type": "array", "items": line },
        },
        "required": ["lines", "id", "email"],
    })
}

/// The same type, as Pydantic writes it.
fn pydantic() -> Value {
    let count = json!({ "description": "How many.", "title": "Title", "type": "integer", "minimum": 1 });
    json!({
        "$defs": { "Line": { "description": "A line.", "title": "Line", "type": "object", "properties": { "title": count }, "required": ["title"] } },
        "description": "An order. */ \"\"\"", "title": "Placed", "type": "object",
        "properties": {
            "id": { "description": "The order.", "title": "Id", "type": "string", "format": "uuid4" },
            "email": { "description": "The buyer.", "default": null, "anyOf": [{ "type": "string", "format": "email" }, { "type": "null" }] },
            "lines": { "description": "The lines.", "title": "Lines", "type": "array", "items": { "$ref": "#/$defs/Line" } },
        },
        "required": ["id", "lines"],
    })
}

fn read_json(project: &Project, file: &str) -> Value {
    project.read(file).parse().unwrap()
}

pub(super) fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let of =
        |path: PathBuf| if path.is_dir() { files(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() };
    fs::read_dir(folder).unwrap().flat_map(|entry| of(entry.unwrap().path())).collect()
}

#[tokio::test]
async fn a_description_gives_every_file_and_the_same_schema_from_zod_and_pydantic() {
    let project = shop();
    assert_eq!(project.expect(0, "sync").await.err, "");
    project.expect(0, "check --only contracts").await;
    let schema = read_json(&project, SCHEMA);
    let count = json!({ "description": "How many.", "type": "integer", "minimum": 1, "maximum": SAFE });
    let line =
        json!({ "description": "A line.", "type": "object", "properties": { "title": count }, "required": ["title"] });
    let expected = json!({
        "id": { "description": "The order.", "type": "string", "format": "uuid" },
        "email": { "description": "The buyer.", "type": "string", "format": "email" },
        "lines": { "description": "The lines.", "type": "array", "items": line },
    });
    assert_eq!((&schema["properties"], &schema["required"]), (&expected, &json!(["id", "lines"])));
    assert_eq!(read_json(&project, "contracts/personal.json")["fields"], json!(["email", "phone"]));
    let entry = read_json(&project, "contracts/catalogue/orders.json");
    assert_eq!(each(&entry["actions"], "name"), ["place", "restock"]);
    assert_eq!(each(&entry["reactions"], "subscriber"), ["index", "order-on-placed"]);
    let declared: toml::Table = project.read("orders/subscribers.toml").parse().unwrap();
    assert_eq!(declared["subscribers"]["index"]["url"].as_str(), Some("/mesh/subscribers/index"));
    assert_eq!(declared["subscribers"]["index"]["attempts"].as_integer(), Some(3));
    assert!(declared["schemas"].get("orders.order_placed.v1").is_some());
    assert!(project.read("helm/values/orders.yaml").contains("[sagas.order.steps.order-on-placed]"));

    describe(&project, "orders", "true", &orders(&pydantic()));
    for file in ["orders/subscribers.toml", "orders/events.ts"] {
        project.write(file, &format!("\u{feff}{}", project.read(file).replace('\n', "\r\n")));
    }
    project.expect(0, "check --only generated").await;

    let mut changed = pydantic();
    changed["properties"]["note"] = json!({ "description": "Anything." });
    describe(&project, "orders", "true", &orders(&changed));
    assert!(project.expect(1, "sync").await.err.contains("set `revision = 2` in its `event(...)`"));
    let warned = project.expect(0, "sync --redraft orders.order_placed").await.err;
    assert!(warned.lines().count() == 1 && warned.contains("body.note has no type: give it one"), "{warned}");
    changed["properties"].as_object_mut().unwrap().remove("note");
    describe(&project, "orders", "true", &orders(&changed));
    assert!(project.expect(1, "sync").await.err.contains("orders.order_placed.v1 is released"));
    project.write("contracts/schemas/lock.json", "{}");
    assert!(project.expect(1, "contracts schemas --lock").await.err.contains("body.note has no type"));
    assert!(project.expect(1, "sync").await.err.contains("orders.order_placed.v1 is released"));
}

#[tokio::test]
async fn a_type_that_cannot_work_is_refused_where_it_is_new_and_gets_a_warning_where_it_was_synced() {
    let project = shop();
    project.expect(0, "sync").await;
    let problem = |field: &str| json!([{ "field": field, "detail": "changes: use a codec" }]);
    let of_saga = |name: &str| json!([{ "of": format!("sagas.{name}"), "field": "fee", "detail": "grows" }]);
    let mut code = orders(&zod());
    code["events"][0]["problems"] = problem("lines[0].title");
    code["problems"] = of_saga("order");
    describe(&project, "orders", "true", &code);
    let warned = project.expect(0, "sync").await.err;
    assert!(warned.contains("orders.order_placed.v1: `lines[0].title` changes: use a codec"), "{warned}");
    assert!(warned.contains("sagas.order: `fee` grows"), "{warned}");
    let refusal = project.expect(2, "sync --redraft orders.order_placed").await.err;
    assert!(refusal.contains("`lines[0].title` changes") && !refusal.contains("`fee`"), "{refusal}");

    let event = &mut code["events"][0];
    event["schema"]["properties"]["tip"] = json!({ "description": "In cents.", "type": "integer" });
    event["revision"] = json!(2);
    event["problems"] = problem("tip");
    code["problems"] = of_saga("bill");
    describe(&project, "orders", "true", &code);
    let refusal = project.expect(2, "sync").await.err;
    assert!(refusal.contains("`tip` changes") && refusal.contains("sagas.bill: `fee` grows"), "{refusal}");
}

#[tokio::test]
async fn a_wrong_description_is_explained_and_nothing_is_written() {
    let project = shop();
    let right = orders(&zod());
    for (pointer, wrong, expected) in [
        ("/protocol", json!(2), "use a meshctl and a library of one release"),
        ("/service", json!("order"), r#"it describes the service "order""#),
        ("/events", json!({}), "`events` is no valid list"),
        ("/events", json!([right["events"][0], right["events"][0]]), "two events are orders.order_placed.v1"),
        ("/events", json!([]), "place, restock publishes orders.order_placed.v1, which is not among its events"),
        (
            "/events/0/type",
            json!("bills.order_placed.v1"),
            "the event bills.order_placed.v1: only bills may publish it",
        ),
        ("/events/0/key", json!("Id"), "the key `Id` is not a required field: did you mean `id`?"),
        ("/events/0/personal/0", json!("e_mail"), "`e_mail` is personal, and is no field: did you mean `email`?"),
        ("/events/0/personal/0", json!("id"), "`id` is the key, which every tool shows"),
        ("/events/0/schema/type", json!("array"), "its body is no object"),
        ("/events/0/schema/properties/id", json!({ "pattern": "(" }), "the sidecar cannot check its schema"),
        (
            "/subscribers",
            json!([right["subscribers"][0], right["subscribers"][0]]),
            "two subscribers are named `index`",
        ),
        ("/subscribers/0/name", json!("In\ndex"), "cannot name a subscriber"),
        ("/subscribers/0/attempts", json!(0), "subscribers.index: invalid value"),
        ("/crons/0/schedule", json!("often"), "crons.restock: "),
        ("/flows/0/entry", json!("orders.order_plaed"), "did you mean `orders.order_placed`?"),
    ] {
        let mut description = right.clone();
        *description.pointer_mut(pointer).unwrap() = wrong;
        describe(&project, "orders", "true", &description);
        let before = files(&project.root);
        let refusal = project.expect(2, "sync").await.err;
        assert!(refusal.contains("the code of orders: ") && refusal.contains(expected), "{pointer}: {refusal}");
        assert_eq!(files(&project.root), before, "{pointer}");
    }
    for (guard, expected) in
        [("echo no such module >&2; false", "no such module"), ("exit 0", "it wrote no description")]
    {
        describe(&project, "orders", guard, &right);
        assert!(project.expect(1, "sync").await.err.contains(expected), "{guard}");
    }
    describe(&project, "orders", "true", &right);
    for file in ["orders/subscribers.toml", "orders/events.ts"] {
        project.write(file, "mine");
        assert!(project.expect(2, "sync").await.err.contains("was not written by `meshctl sync`"), "{file}");
        assert_eq!(project.read(file), "mine");
        project.write(file, "");
    }
}

#[tokio::test]
async fn two_packages_that_import_each_others_events_are_synced_in_one_go() {
    let project = shop();
    project.write("mesh.toml", &(project.read("mesh.toml") + &table("bills", "generated/events.py")));
    let schema = json!({ "type": "object", "properties": { "id": { "type": "integer" } }, "required": ["id"] });
    let event = |name: &str| json!({ "type": format!("bills.{name}"), "key": "id", "schema": schema });
    let mut bills = json!({ "protocol": 1, "service": "bills", "events": [event("bill_sent.v1")] });
    describe(&project, "bills", "grep -q 'class OrderPlaced(' generated/events.py", &bills);
    assert!(project.expect(1, "check --only generated").await.err.contains("is out of date: run `meshctl sync`"));
    assert!(!project.root.join("bills/generated").exists());
    project.expect(0, "sync").await;
    project.expect(0, "check --only generated").await;
    assert!(!project.read("orders/events.ts").contains("OrderPlaced"), "a package declares its own events");
    assert!(project.read("bills/generated/events.py").contains("email: str | None = Field(default=None"));

    bills["events"] = json!([event("bill_sent.v1"), event("bill_sent.v2"), event("field.v1")]);
    describe(&project, "bills", "true", &bills);
    describe(&project, "orders", "grep -q 'const BillSentV2 ' events.ts", &orders(&zod()));
    project.expect(0, "sync").await;
    let types = project.read("orders/events.ts");
    assert!(types.contains("const BillSent ") && types.contains("const BillsField "), "{types}");
}

#[tokio::test]
async fn a_service_without_a_known_source_file_gets_the_type_of_a_pulled_event() {
    let other = shop();
    other.expect(0, "sync").await;
    let project = Project::without_cargo();
    project.write("mesh.toml", &format!("[project]\nname = 'bank'\n{}", table("bank", "events.ts")));
    describe(&project, "bank", "true", &json!({ "protocol": 1, "service": "bank" }));
    project.expect(0, "sync").await;
    project.expect(0, &format!("contracts pull {}", other.root.display())).await;
    let printed = project.expect(0, "new subscriber charge --service bank --on orders.order_placed").await.out;
    assert!(printed.contains("by hand") && printed.contains("OrderPlaced, in bank/events.ts"), "{printed}");
    assert!(project.read("bank/events.ts").contains("export const OrderPlaced"));
    project.expect(0, "check --only generated").await;
}

#[tokio::test]
async fn a_released_tuple_outlives_an_update_of_zod() {
    let project = shop();
    let mut schema = zod();
    let text = json!({ "description": "A label.", "type": "string" });
    schema["properties"]["shelf"] = json!({ "description": "A shelf.", "type": "array", "prefixItems": [text, text] });
    describe(&project, "orders", "true", &orders(&schema));
    project.expect(0, "sync").await;
    for (keyword, value) in [("items", json!(false)), ("minItems", json!(2)), ("maxItems", json!(2))] {
        schema["properties"]["shelf"][keyword] = value;
    }
    describe(&project, "orders", "true", &orders(&schema));
    project.expect(0, "check --only generated").await;
}
