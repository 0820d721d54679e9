//! Optional fields, by which an event may grow within a major version.

use envelope::{Event, encode};
use events::{CancelReason, Contract, Money, Outcome, Sku, declare};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

/// A parcel was booked.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Booked {
    /// The parcel.
    parcel_id: Uuid,
    /// The contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Content>,
}

/// A content of which nothing has to be known, with members of every kind.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Content {
    /// What.
    #[serde(skip_serializing_if = "Option::is_none")]
    sku: Option<Sku>,
    /// How heavy, in grams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 30_000))]
    weight: Option<u32>,
    /// The value.
    #[serde(skip_serializing_if = "Option::is_none")]
    worth: Option<Money>,
    /// Why it comes back. An open set.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<CancelReason>,
}

/// The same with nothing that is optional.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Weighed {
    /// The parcel.
    parcel_id: Uuid,
    /// The contents.
    content: KnownContent,
}

/// A content of which everything is known.
#[derive(Serialize, Deserialize, JsonSchema)]
struct KnownContent {
    /// What.
    sku: Sku,
    /// How heavy, in grams.
    #[schemars(range(min = 1, max = 30_000))]
    weight: u32,
    /// The value.
    worth: Money,
    /// Why it comes back. An open set.
    reason: CancelReason,
}

impl Event for Booked {
    const DOMAIN: &'static str = "parcels";
    const NAME: &'static str = "booked";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 2;

    fn key(&self) -> String {
        self.parcel_id.to_string()
    }
}

impl Contract for Booked {
    const KEY: &'static str = "parcel_id";
    const OUTCOMES: &'static [Outcome] = &[Outcome::Entry];
}

impl Event for Weighed {
    const DOMAIN: &'static str = "parcels";
    const NAME: &'static str = "weighed";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 1;

    fn key(&self) -> String {
        self.parcel_id.to_string()
    }
}

impl Contract for Weighed {
    const KEY: &'static str = "parcel_id";
    const OUTCOMES: &'static [Outcome] = &[Outcome::End];
}

/// An `Option<T>` has the schema of `T`; the only difference is that it is not in `required`.
#[test]
fn an_option_has_the_schema_of_its_type_at_every_level() {
    let optional = declare::<Booked>().schema;
    let known = declare::<Weighed>().schema;
    assert_eq!(optional["required"], json!(["parcel_id"]));
    let optional = &optional["properties"]["content"];
    let known = &known["properties"]["content"];
    assert_eq!(optional["properties"], known["properties"]);
    assert_eq!((&optional["type"], &optional["description"]), (&json!("object"), &json!("The contents.")));
    assert_eq!(optional["required"], Value::Null);
}

/// Publishers omit a field that is `None`.
#[test]
fn none_is_omitted_from_the_body() {
    let booked = Booked { parcel_id: Uuid::from_u128(1), content: None };
    let body: Value = serde_json::from_slice(&encode(&booked).expect("a body")).expect("JSON");
    assert_eq!(body, json!({ "parcel_id": Uuid::from_u128(1) }));
}
