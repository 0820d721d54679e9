//! Tests the declarations that `#[derive(Event)]` generates.

use sagamesh_contracts::{Contract, Event, Outcome, Publishes, declare, publishes};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = booking_code, entry, rests, effect(undone_by = Withdrawn))]
#[serde(rename_all = "camelCase")]
struct FlightBooked {
    booking_code: String,
    #[event(personal)]
    full_name: String,
    #[event(personal)]
    #[serde(rename = "mail")]
    address: String,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "airline", name = "flight_cancelled", key = number)]
#[event(major = 3, revision = 2, after_end, offered)]
struct Withdrawn {
    number: u32,
}

#[test]
fn the_name_follows_the_type_and_versions_begin_at_one() {
    let declared = declare::<FlightBooked>();
    assert_eq!((declared.event_type.to_string().as_str(), declared.revision), ("flights.flight_booked.v1", 1));
    let declared = declare::<Withdrawn>();
    assert_eq!((declared.event_type.to_string().as_str(), declared.revision), ("airline.flight_cancelled.v3", 2));
}

#[test]
fn an_effect_names_its_undo_by_the_name_on_the_wire() {
    assert_eq!(FlightBooked::OUTCOMES, [Outcome::Entry, Outcome::Effect { undone_by: "airline.flight_cancelled" }]);
    assert_eq!(Withdrawn::OUTCOMES, [Outcome::Note]);
}

#[test]
fn the_key_and_personal_fields_are_named_as_in_the_body() {
    let booked = FlightBooked { booking_code: "X7K2".into(), full_name: "A".into(), address: "a@example.org".into() };
    assert_eq!(json!(booked), json!({ "bookingCode": "X7K2", "fullName": "A", "mail": "a@example.org" }));
    assert_eq!((FlightBooked::KEY, FlightBooked::PERSONAL), ("bookingCode", &["fullName", "mail"][..]));
    assert_eq!((booked.key().as_str(), Withdrawn { number: 7 }.key().as_str()), ("X7K2", "7"));
}

#[test]
fn an_empty_publishes_list_differs_from_an_undeclared_one() {
    const BOTH: Publishes = publishes![FlightBooked, Withdrawn].at_most_per_key(1);
    assert_eq!(BOTH.names().unwrap(), ["flights.flight_booked", "airline.flight_cancelled"]);
    assert_eq!(BOTH.limit_per_key(), Some(1));
    assert_eq!(publishes![].names(), Some(Vec::new()));
    assert_eq!(Publishes::UNSTATED.names(), None);
}

#[test]
fn marks_are_in_the_roles_and_an_offered_event_is_encoded_by_its_type() {
    let both = publishes![FlightBooked, Withdrawn];
    let withdrawn = ["airline.flight_cancelled"];
    let roles = json!({ "rests": ["flights.flight_booked"], "after_end": withdrawn, "offered": withdrawn });
    assert_eq!(json!(both.roles()), roles);

    let [offer] = &both.offers()[..] else { panic!("{:?}", both.offers()) };
    let encoded = offer.encode(r#"{ "number": 7 }"#).unwrap();
    assert_eq!((encoded.key.as_str(), encoded.newest.revision), ("7", 2));
    assert_eq!(encoded.newest.body, br#"{"number":7}"#);
    assert!(offer.encode("{}").unwrap_err().to_string().starts_with("missing field `number`"));
}
