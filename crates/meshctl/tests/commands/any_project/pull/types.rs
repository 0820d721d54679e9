//! Tests the types of pulled events. `tests/scaffold.rs` compiles generated code.

use std::fs;

use rig::checkout;
use rig::travel::{OPERATOR, World};
use serde_json::json;

use super::{CONFIRMED, UP_TO_DATE, offline, read, release};

const SUBSCRIBE: &str = "new subscriber --service bank --on trips.trip_confirmed --no-sync";
const PULL: &str = "contracts pull ../travel --no-sync";
const LANGUAGES: [&str; 3] = ["rust", "python", "typescript"];

/// Creates a project in a folder that is named after its language.
async fn init(world: &World, language: &str) {
    let line =
        format!("init {language} --language {language} --service bank --no-sync --mesh {}", checkout("").display());
    offline(world, 0, "", &line).await;
}

/// The file in which a team chooses the fields of a version, if it has subscribed to version `first`.
fn type_file(language: &str, major: u16, first: u16) -> String {
    match language {
        "rust" if major == first => "rust/events/src/trip_confirmed.rs".to_owned(),
        "rust" => format!("rust/events/src/trip_confirmed_v{major}.rs"),
        _ => format!("{language}/contracts/needs/bank/trips.trip_confirmed.v{major}.schema.json"),
    }
}

#[tokio::test]
async fn a_later_pull_adds_new_fields_and_versions_and_no_deleted_field() {
    let world = World::new(&OPERATOR).await;
    let text = json!({ "type": "string" });
    let mut fields = json!({ "meal": text, "legs": { "type": "array", "items": { "type": "object" } } });
    fields["legs"]["items"]["properties"] = json!({ "origin": text });
    release(&world, 1, 1, fields.clone());
    for language in LANGUAGES {
        init(&world, language).await;
        offline(&world, 0, language, PULL).await;
        offline(&world, 0, language, &format!("{SUBSCRIBE} charge")).await;
        let file = type_file(language, 1, 1);
        if language == "rust" {
            let meal = ",\n    #[serde(skip_serializing_if = \"Option::is_none\")]\n    pub meal: Option<String>,";
            fs::write(world.path(&file), read(&world, &file).replace(meal, "").replace('\n', "\r\n")).unwrap();
        } else {
            world.edit(&file, |copy| drop(copy["properties"].as_object_mut().unwrap().remove("meal")));
        }
    }
    fields["coupon"] = text.clone();
    fields["legs"]["items"]["properties"]["gate"] = text.clone();
    release(&world, 1, 2, fields);
    for language in LANGUAGES {
        offline(&world, 0, language, &format!("{SUBSCRIBE} discount --from ../travel")).await;
        let code = read(&world, &type_file(language, 1, 1));
        assert_eq!(["coupon", "gate", "origin", "meal"].map(|name| code.matches(name).count()), [1, 1, 1, 0], "{code}");
    }
    assert!(read(&world, &type_file("rust", 1, 1)).contains("Option<Vec<TripConfirmedLegs>>,\r\n"));
    release(&world, 2, 1, json!({ "cents": text }));
    for language in LANGUAGES {
        offline(&world, 0, language, PULL).await;
        assert!(read(&world, &type_file(language, 2, 1)).contains("cents"));
        assert_eq!(offline(&world, 0, language, PULL).await, UP_TO_DATE);
    }
}

#[tokio::test]
async fn a_saga_joins_the_namesakes_of_several_teams_and_learns_of_older_versions() {
    let world = World::new(&OPERATOR).await;
    release(&world, 2, 1, json!({}));
    let schema = read(&world, &format!("{CONFIRMED}/v2/r1.schema.json")).replace("trips", "cars");
    world.write(
        "cars/schemas/cars.trip_confirmed/v2/r1.schema.json",
        &schema.trim_start_matches('\u{feff}').parse().unwrap(),
    );
    let saga = "new saga p --service bank --on trips.trip_confirmed --join cars.trip_confirmed,HotelBooked \
                --from ../travel --from ../cars --no-sync";
    for (language, file) in LANGUAGES.into_iter().zip(["services/bank/src/p.rs", "services/bank.py", "bank.ts"]) {
        init(&world, language).await;
        let too_long = offline(&world, 2, language, &saga.replace(" p ", " payment ")).await;
        assert!(too_long.contains("cannot be called PaymentRevokedCarsTripConfirmed"), "{too_long}");
        let printed = offline(&world, 0, language, saga).await;
        assert!(printed.contains("exist only as trips.trip_confirmed.v1"), "{printed}");
        assert!(world.path(&type_file(language, 1, 2)).is_file(), "{printed}");
        let code = read(&world, &format!("{language}/{file}"));
        assert!(code.contains("CarsTripConfirmed") && code.contains("p-on-cars-trip-confirmed"), "{code}");
    }
}

#[tokio::test]
async fn another_teams_names_and_descriptions_do_not_become_code() {
    let world = World::new(&OPERATOR).await;
    let field = json!({ "type": "string", "description": "A\n```\nrun()\n```\u{202e}", "examples": ["{{Event}}"] });
    release(&world, 1, 1, json!({ "a-b": field, "aB": field, "x(\"": field }));
    world.edit(&format!("{CONFIRMED}/v1/r1.schema.json"), |schema| {
        schema["x-event"]["key"] = json!("x(\"");
        schema["required"] = json!(["x(\""]);
    });
    init(&world, "rust").await;
    offline(&world, 0, "rust", &format!("{SUBSCRIBE} charge --from ../travel")).await;
    let code = read(&world, &type_file("rust", 1, 1)) + &read(&world, "rust/services/bank/src/charge.rs");
    for expected in
        ["/// A \\`\\`\\` run() \\`\\`\\`\n", "pub a_b:", "pub a_b_:", r#"rename = "x(\"""#, r"{\u007bEvent}}"]
    {
        assert!(code.contains(expected), "no {expected} in {code}");
    }
    init(&world, "typescript").await;
    let saga = "new saga pay --service bank --on TripRequested --join TripConfirmed --from ../travel --no-sync";
    assert!(offline(&world, 2, "typescript", saga).await.contains("is no identifier"));
}
