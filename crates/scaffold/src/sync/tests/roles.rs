//! Tests `roles.json`, from the services' descriptions to the declarations that commands read.

use client::declarations::Declarations;
use project::contracts::files::ContractFiles;
use sagamesh_contracts::Roles;

use super::*;

const FILE: &str = "contracts/roles.json";

impl Travel {
    fn check(&self) -> Vec<String> {
        self.run(&SyncFiles { check: true, ..SyncFiles::default() }).unwrap()
    }

    fn contracts(&self) -> ContractFiles {
        ContractFiles::read("travel", &self.folder.path().join("contracts")).unwrap()
    }
}

#[test]
fn a_new_mark_makes_the_roles_and_the_values_out_of_date() {
    let mut travel = Travel::synced();
    assert_eq!(Declarations::of(&[travel.contracts()]).unwrap().roles, Roles::default());
    travel.code[1]["roles"] = json!({ "rests": ["trips.trip_requested"] });
    assert_eq!(travel.check(), [FILE, "helm/values/trips.yaml"], "a mark changes neither a schema nor the catalogue");
}

#[test]
fn roles_follow_the_code_into_the_file_the_values_and_the_declarations() {
    let mut travel = Travel::synced();
    travel.code[0]["roles"] = json!({ "after_end": ["flights.flight_refused"] });
    travel.code[1]["roles"] = json!({ "rests": ["trips.trip_requested"] });
    travel.write(FILE, r#"{ "rests": ["trips.trip_cancelled"], "routes": { "audit/note": "PUT /notes" } }"#);
    travel.sync().unwrap();

    let mut expected = json!({
        "rests": ["trips.trip_requested"],
        "after_end": ["flights.flight_refused"],
        "routes": { "audit/note": "PUT /notes" },
    });
    assert_eq!(travel.json(FILE), expected);
    let values = fs::read_to_string(travel.folder.path().join("helm/values/trips.yaml")).unwrap();
    assert!(values.contains("    roles: {\"rests\":[\"trips.trip_requested\"]}\n"), "{values}");

    // A later release may install more keys, and another owner an older copy of a service.
    let mut newer = travel.contracts();
    let mut older = newer.clone();
    newer.files.insert("roles.json".to_owned(), br#"{ "rests": ["trips.trip_requested"], "later": [] }"#.to_vec());
    older.files.insert("roles.json".to_owned(), br#"{ "offered": ["trips.trip_cancelled"] }"#.to_vec());
    assert_eq!(json!(Declarations::of(&[newer, older]).unwrap().roles), json!({ "rests": ["trips.trip_requested"] }));

    travel.code.as_array_mut().unwrap().remove(0);
    travel.write("mesh.toml", "[project]\nname = \"travel\"\n[services.trips]\n");
    travel.run(&SyncFiles { remove: vec!["flights".to_owned()], ..SyncFiles::default() }).unwrap();
    expected.as_object_mut().unwrap().remove("after_end");
    assert_eq!(travel.json(FILE), expected);
}

#[test]
fn a_mistake_in_the_roles_is_refused() {
    let mut travel = Travel::synced();
    travel.code[1]["roles"] = json!({ "rests": ["trips.trip_requestd"] });
    assert!(travel.refusal().ends_with("no service declares it: did you mean `trips.trip_requested`?"));
    travel.write(FILE, r#"{ "rest": [] }"#);
    assert!(travel.refusal().ends_with("roles.json: unknown key \"rest\": did you mean `rests`?"));
}
