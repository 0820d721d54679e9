//! Tests how `sync` notices edits of handlers. The system test `edits` runs each kind of edit under traffic.

use super::*;

const LOCK: &str = "contracts/handlers.lock.json";
const CONSUMER: &str = "nats/consumers/flights.json";
const RENAMED: &str = "flights: `book-flight` on trips.trip_requested seems to be renamed to `reserve`.";

impl Travel {
    /// The subscriber `book-flight`.
    fn booking(&mut self) -> &mut Value {
        &mut self.code[0]["subscribers"][0]
    }

    fn replace(&self, name: &str) -> anyhow::Result<Vec<String>> {
        self.run(&SyncFiles { replace: vec![name.to_owned()], ..SyncFiles::default() })
    }

    /// Makes `book-flight` a step of this saga, with the default name.
    fn set_saga(&mut self, saga: &str) {
        self.booking()["name"] = json!(format!("{saga}-on-trip-requested"));
        self.booking()["saga"] = json!(saga);
    }

    fn with_saga() -> Self {
        let mut travel = Self::synced();
        travel.set_saga("seats");
        travel.replace("flights/book-flight").unwrap();
        travel
    }

    /// Earlier releases wrote no lock of the handlers.
    fn by_an_earlier_release(self) -> Self {
        fs::remove_file(self.folder.path().join(LOCK)).unwrap();
        self
    }
}

#[test]
fn a_local_sync_accepts_a_rename_and_hides_it_from_no_other() {
    for mut travel in [Travel::synced(), Travel::synced().by_an_earlier_release()] {
        let check = SyncFiles { check: true, ..SyncFiles::default() };
        travel.booking()["name"] = json!("reserve");
        travel.run(&SyncFiles::local()).unwrap();
        assert_eq!(travel.json("contracts/catalogue/flights.json")["reactions"][0]["subscriber"], "reserve");
        assert!(travel.refusal().contains(RENAMED));
        assert!(travel.run(&check).unwrap_err().to_string().contains(RENAMED));

        travel.booking()["name"] = json!("book-flight");
        travel.sync().unwrap();
        assert_eq!(travel.json(LOCK), Travel::synced().json(LOCK));
    }
}

#[test]
fn a_rename_is_noticed_across_two_syncs() {
    let mut travel = Travel::synced();
    let subscribers = std::mem::replace(&mut travel.code[0]["subscribers"], json!([]));
    travel.sync().unwrap();
    travel.code[0]["subscribers"] = subscribers;
    travel.booking()["name"] = json!("reserve");
    assert!(travel.refusal().contains(RENAMED));
}

#[test]
fn a_replacement_is_named_once_and_listed_in_the_consumer_while_the_code_lacks_it() {
    let mut travel = Travel::synced();
    travel.booking()["name"] = json!("reserve");
    assert!(travel.replace("flights/book_flight").unwrap_err().to_string().ends_with("mean `flights/book-flight`?"));
    assert!(travel.replace("trips/cancel-trip").unwrap_err().to_string().contains(RENAMED));
    travel.replace("flights/book-flight").unwrap();
    assert_eq!(travel.sync().unwrap(), [""; 0]);
    assert_eq!(travel.json(CONSUMER)["metadata"]["mesh.replaced"], "book-flight");

    travel.booking()["name"] = json!("book-flight");
    travel.replace("flights/reserve").unwrap();
    assert_eq!(travel.json(CONSUMER)["metadata"]["mesh.replaced"], "reserve");
}

#[test]
fn a_renamed_saga_is_noticed_behind_a_pinned_step_and_in_the_files_of_an_earlier_release() {
    let mut pinned = Travel::with_saga();
    pinned.booking()["saga"] = json!("places");
    let mut earlier = Travel::with_saga().by_an_earlier_release();
    earlier.set_saga("places");
    for travel in [pinned, earlier] {
        assert!(travel.refusal().contains("the saga `seats` seems to be renamed to `places`"));
        travel.replace("flights/seats").unwrap();
    }
}

#[test]
fn naming_the_key_that_a_step_has_anyway_is_no_edit() {
    let mut travel = Travel::with_saga();
    travel.booking()["saga_key"] = travel.requested()["schema"]["x-event"]["key"].clone();
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}

#[test]
fn a_merge_that_moves_an_event_to_another_subscriber_is_refused() {
    let mut travel = Travel::synced();
    let count = json!({ "name": "count", "hears": "trips.trip_requested.v1", "lifts": [], "publishes": [] });
    travel.code[0]["subscribers"].as_array_mut().unwrap().push(count);
    travel.sync().unwrap();
    travel.code[0]["subscribers"].as_array_mut().unwrap().pop();
    travel.booking()["name"] = json!("count");
    assert!(travel.refusal().contains("`count` takes over flights.flight_booked from `book-flight`"));
}

#[test]
fn an_operation_may_change_its_route_but_not_its_name() {
    let mut travel = Travel::synced();
    for route in ["POST /trips", "POST /journeys"] {
        travel.code[1]["roles"] = json!({ "routes": { "trips/request-trip": route } });
        travel.sync().unwrap();
    }
    travel.code[1]["actions"][0]["name"] = json!("ask");
    travel.code[1]["roles"] = json!({ "routes": { "trips/ask": "POST /journeys" } });
    assert!(travel.refusal().contains(r#"`#[operation("request-trip")]`"#));
}

#[test]
fn a_cron_schedule_keeps_its_name() {
    let mut travel = Travel::synced();
    let schedule = |travel: &mut Travel, name: &str| {
        travel.code[1]["actions"][0]["name"] = json!(name);
        travel.code[1]["crons"] = json!([name]);
    };
    schedule(&mut travel, "nightly");
    travel.sync().unwrap();
    schedule(&mut travel, "daily");
    let refusal = travel.refusal();
    assert!(refusal.contains("under both names") && refusal.contains(r#"`.cron("nightly", ...)`"#), "{refusal}");
    travel.replace("trips/nightly").unwrap();
}

#[test]
fn an_event_that_its_own_service_consumes_keeps_its_name() {
    let mut travel = Travel::synced();
    let expire =
        json!({ "name": "on-trip-cancelled", "hears": "trips.trip_cancelled.v1", "lifts": [], "publishes": [] });
    travel.code[1]["subscribers"].as_array_mut().unwrap().push(expire);
    travel.sync().unwrap();
    let renamed =
        travel.code.to_string().replace("trip_cancelled", "trip_ended").replace("trip-cancelled", "trip-ended");
    let unchanged = travel.requested().clone();
    travel.code = renamed.parse().unwrap();
    *travel.requested() = unchanged;
    let refusal = travel.refusal();
    assert!(refusal.contains("trips.trip_cancelled seems to be renamed to trips.trip_ended"), "{refusal}");
    assert!(refusal.contains(r#"`#[event(name = "trip_cancelled")]`"#), "{refusal}");
}

#[test]
fn a_state_changes_only_with_a_new_version_and_an_upcast() {
    let object = |fields: Value| json!({ "type": "object", "properties": fields });
    let flag = json!({ "type": "boolean", "default": false });
    let state = |version: u16, upcasts: &[u16], fields: &Value| json!([{ "saga": "seats", "version": version, "upcasts": upcasts, "schema": object(fields.clone()) }]);
    // Like a project of 0.6.0, it has no lock of the states yet.
    let mut travel = Travel::with_saga();
    travel.code[0]["states"] = state(1, &[], &json!({ "paid": flag }));
    assert_eq!(travel.sync().unwrap(), ["contracts/states.lock.json"]);
    let described = json!({ "paid": { "type": "boolean", "default": true, "description": "Whether it is paid." } });
    travel.code[0]["states"] = state(1, &[], &described);
    assert_eq!(travel.sync().unwrap(), [""; 0]);

    let renamed = json!({ "is_paid": flag });
    for (fields, expected) in [
        (&renamed, "within version 1: state.paid was removed; state.is_paid was added."),
        (&json!({ "paid": flag, "note": { "type": "string" } }), "state.note was added."),
        (&json!({ "paid": { "type": "string", "default": "" } }), r#"state.paid: type was "boolean" and is "string""#),
        (
            &json!({ "paid": { "type": ["boolean", "null"], "default": null } }),
            "state.paid was required and is optional",
        ),
    ] {
        travel.code[0]["states"] = state(1, &[], fields);
        travel.run(&SyncFiles::local()).unwrap();
        let refusal = travel.refusal();
        assert!(refusal.contains(expected) && refusal.contains("`version = 2, upcast(from = 1,"), "{refusal}");
    }
    travel.code[0]["states"] = state(2, &[], &renamed);
    assert!(travel.refusal().contains("no upcast from version 1"));
    travel.code[0]["states"] = state(2, &[1], &renamed);
    travel.sync().unwrap();

    travel.code[0]["states"] = state(3, &[2], &renamed);
    assert!(travel.refusal().contains("no upcast from version 1"));
    travel.code[0]["states"] = state(1, &[], &described);
    assert!(travel.refusal().contains("goes back from version 2 to 1"));
    travel.replace("flights/seats").unwrap();
    assert_eq!(travel.sync().unwrap(), [""; 0]);
}
