//! Grows one project from TypeScript to all three languages, with the packages really installed.

use std::fs;

use rig::checkout;
use serde_json::{Value, json};

use super::{Generated, expect_exit};

/// Names that Python, Pydantic or a generated module uses, or that are no identifiers.
const AWKWARD_NAMES: [&str; 12] =
    ["from", "from_", "class", "date", "str", "json", "schema", "model_config", "self", "_id", "Field", "a-b"];

#[test]
fn services_in_three_languages_consume_each_others_events() {
    let parent = tempfile::tempdir().unwrap();
    // The tests share a build directory, in which two projects of one name would overwrite each other's crates.
    let project = Generated::init(parent.path(), "journey", "--language typescript");
    assert!(!project.root.join("Cargo.toml").exists());
    project.run(0, "meshctl new service audit --language python --on TripConfirmed");
    project.run(0, "meshctl new service notes --language python");
    project.run(0, "meshctl new subscriber count-notes --service trips --on audit.note_taken");
    // With this step, the trip waits for the Python service.
    let steps = "steps: [{ after: TripConfirmed, expect: [AuditNoteTaken] }]";
    let ends = "ends: [TripConfirmed, TripCancelled]";
    let flow = format!("service.flow({{ name: 'trip', entry: TripRequested, {ends}, {steps} }});");
    project.replace_first("trips.ts", "if (sagamesh.isMain(", &format!("{flow}\nif (sagamesh.isMain("));
    project.run(0, "meshctl sync");
    let demo = project.run(0, "meshctl demo");
    assert!(demo.contains("3 of 3 flows finished") && demo.contains("take-note, because of TripConfirmed"), "{demo}");
    project.run(0, "meshctl check");

    another_projects_event_keeps_its_field_names(&project);

    project.run(0, "meshctl new service cars --language rust --no-sync");
    project.share_dependencies();
    project.run(0, "meshctl new subscriber book-car --service cars --on TripRequested --no-sync");
    project.run(0, "meshctl new event CarBooked --service cars");
    assert!(project.read("generated/events.ts").contains("export const CarBooked"));
    assert!(project.read("apps/audit/generated/events.py").contains("class CarBooked("));
}

/// Reads a body with the types that are generated for Zod and for Pydantic, and writes it again.
fn another_projects_event_keeps_its_field_names(project: &Generated) {
    let day = json!({ "description": "A */ \"\"\" day \\", "type": "string", "format": "date" });
    let mut fields: Value = AWKWARD_NAMES.iter().map(|name| (*name, day.clone())).collect();
    fields["lines"] = json!({ "type": "array", "items": { "type": "object", "properties": fields.clone() } });
    let shop = checkout("events/schemas/orders.order_cancelled/v1/r1.schema.json");
    let mut schema: Value = fs::read_to_string(shop).unwrap().parse().unwrap();
    schema["properties"].as_object_mut().unwrap().append(fields.as_object_mut().unwrap());
    let folder = project.root.join("../shop/schemas/orders.order_cancelled/v1");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("r1.schema.json"), schema.to_string()).unwrap();
    project.run(0, "meshctl new subscriber forget --service trips --on OrderCancelled --from ../shop --no-sync");
    project.run(0, "meshctl new subscriber forget --service audit --on OrderCancelled --from ../shop");

    let mut body: Value = AWKWARD_NAMES.iter().zip(10..).map(|(name, day)| (*name, format!("2026-01-{day}"))).collect();
    body["lines"] = json!([body.clone(), {}]);
    body["order_id"] = json!(uuid::Uuid::from_u128(1));
    body["reason"] = json!("a_later_code");
    let zod = "const { OrderCancelled } = await import('./generated/events.ts');
               console.log(JSON.stringify(OrderCancelled.schema.parse(JSON.parse(process.argv[1]))))";
    let pydantic = "import sys; from generated.events import OrderCancelled as Body\n\
                    print(Body.model_validate_json(sys.argv[1]).model_dump_json(exclude_none=True))";
    let mut node = project.command("node");
    let mut python = project.command("sh");
    node.args(["--input-type=module", "--eval", zod]);
    python.args(["-c", r#"cd apps/audit && .venv/bin/python -W error -c "$0" "$1""#, pydantic]);
    for mut reader in [node, python] {
        assert_eq!(expect_exit(0, reader.arg(body.to_string())).parse::<Value>().unwrap(), body);
    }
}
