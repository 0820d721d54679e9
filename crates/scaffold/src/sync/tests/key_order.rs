//! Tests which consumers get `mesh.key_order`, and the mistakes in it that `sync` refuses.

use super::*;

const FLIGHTS: &str = "nats/consumers/flights.json";
const TRIPS: &str = "nats/consumers/trips.json";

impl Travel {
    fn key_order(&self, consumer: &str) -> Value {
        self.json(consumer)["metadata"]["mesh.key_order"].take()
    }

    /// Has `sync` write a consumer's file anew, as for a new service, and returns its setting.
    fn key_order_of_new(&self, consumer: &str) -> Value {
        fs::remove_file(self.folder.path().join(consumer)).unwrap();
        self.sync().unwrap();
        self.key_order(consumer)
    }
}

#[test]
fn a_new_project_has_the_setting_and_so_do_its_later_services_with_a_database() {
    let mut travel = Travel::synced();
    assert_eq!([travel.key_order(FLIGHTS), travel.key_order(TRIPS)], ["across_subscribers"; 2]);
    let values = fs::read_to_string(travel.folder.path().join("helm/values/trips.yaml")).unwrap();
    assert!(values.contains(r#""mesh.key_order":"across_subscribers""#), "{values}");
    assert_eq!(travel.key_order_of_new(FLIGHTS), "across_subscribers");

    travel.code[0]["database"] = json!(false);
    assert_eq!(travel.key_order_of_new(FLIGHTS), Value::Null);
}

#[test]
fn an_existing_file_gets_the_settings_that_it_has_not_opted_out_of() {
    let travel = Travel::synced();
    travel.edit(FLIGHTS, |config| config["metadata"] = json!({ "mesh.key_order": "within_subscriber" }));
    travel.edit(TRIPS, |config| drop(config.as_object_mut().unwrap().remove("metadata")));
    travel.sync().unwrap();
    for (consumer, key_order) in [(FLIGHTS, "within_subscriber"), (TRIPS, "across_subscribers")] {
        let expected = json!({ "mesh.order": "across_replicas", "mesh.key_order": key_order });
        assert_eq!(travel.json(consumer)["metadata"], expected);
    }
    assert_eq!(travel.json(TRIPS).get("deliver_policy"), None, "where it starts is for its team to say");
}

#[test]
fn a_setting_that_the_service_cannot_follow_is_refused() {
    let mut travel = Travel::synced();
    travel.code[0]["subscribers"][0]["name"] = json!("book-flight");
    let set = |key: &str, value: &str| travel.edit(FLIGHTS, |config| config["metadata"][key] = json!(value));
    set("mesh.key_order.except", "book-flight, book_flihgt");
    let expected = "flights.json: mesh.key_order.except names `book_flihgt`, which is no subscriber of flights: \
                    did you mean `book-flight`?";
    assert!(travel.refusal().ends_with(expected), "{}", travel.refusal());
    set("mesh.key_order.except", "book-flight");
    travel.sync().unwrap();

    set("mesh.key_order", "across_subscriber");
    assert!(travel.refusal().contains("not across_subscribers or within_subscriber"));
    set("mesh.key_order", "across_subscribers");
    travel.code[0]["database"] = json!(false);
    assert!(travel.refusal().contains("flights.json: mesh.key_order needs a database, and flights has none"));
}
