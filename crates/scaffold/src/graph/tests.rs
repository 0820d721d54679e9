//! Tests the drawing and the checks of `meshctl graph`.

mod roles;

use std::path::Path;

use project::catalogue::Catalogue;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde_json::{Value, json};

use super::check::{self, Finding};
use super::{Graph, draw};

fn entry(value: Value) -> ServiceEntry {
    serde_json::from_value(value).unwrap()
}

fn catalogue(services: Vec<Value>) -> Catalogue {
    Catalogue { services: services.into_iter().map(entry).collect(), flows: Vec::new() }
}

fn event(name: &str, outcome: &[&str]) -> Value {
    json!({ "type": format!("{name}.v1"), "revision": 1, "outcome": outcome })
}

fn effect(name: &str, undone_by: &str) -> Value {
    json!({ "type": format!("{name}.v1"), "revision": 1, "outcome": ["effect"], "undone_by": undone_by })
}

fn on(subscriber: &str, consumed: &str, emits: &[&str]) -> Value {
    json!({ "subscriber": subscriber, "on": consumed, "majors": [1], "emits": emits })
}

/// A valid catalogue entry: parcels are booked, a carrier takes or refuses them, and a refusal withdraws the booking.
fn parcels() -> Value {
    json!({
        "service": "parcels",
        "facts": [
            { "type": "parcels.booked.v1", "revision": 1, "outcome": ["entry", "effect"], "undone_by": "parcels.withdrawn" },
            event("parcels.withdrawn", &["undo", "end"]),
            event("parcels.delivered", &["end"]),
        ],
        "actions": [{ "name": "book", "emits": ["parcels.booked"] }],
        "reactions": [
            on("withdraw", "carrier.refused", &["parcels.withdrawn"]),
            on("close", "carrier.taken", &["parcels.delivered"]),
        ],
    })
}

fn carrier() -> Value {
    json!({
        "service": "carrier",
        "facts": [event("carrier.taken", &["note"]), event("carrier.refused", &["failure"])],
        "reactions": [on("take", "parcels.booked", &["carrier.taken", "carrier.refused"])],
    })
}

/// The rule and subject of every error.
fn wrong(catalogue: &Catalogue) -> Vec<(&'static str, String)> {
    check::all(catalogue).into_iter().filter(Finding::is_error).map(|finding| (finding.rule, finding.subject)).collect()
}

fn pair(rule: &'static str, subject: &str) -> (&'static str, String) {
    (rule, subject.to_owned())
}

#[test]
fn the_shop_is_sound_and_its_one_cycle_ends() {
    let shop = Catalogue::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events")).unwrap();
    assert_eq!(wrong(&shop), []);
    let graph = Graph::new(&shop);
    let [cycle] = &graph.cycles[..] else { panic!("{:?}", graph.cycles) };
    assert_eq!(cycle.events, ["orders.order_cancelled", "payments.refund_issued"]);
    assert!(cycle.ends);
    let ended: Vec<_> = cycle.ended_by.iter().map(|bound| (bound.subscriber.as_str(), &bound.events[..])).collect();
    assert_eq!(
        ended,
        [
            ("cancel-refunded-order", &["orders.order_cancelled".to_owned()][..]),
            ("refund-cancelled-order", &["payments.refund_issued".to_owned()][..]),
        ]
    );
}

#[test]
fn a_valid_third_party_catalogue_has_no_errors() {
    assert_eq!(wrong(&catalogue(vec![parcels(), carrier()])), []);
}

#[test]
fn an_endless_cycle_is_found_and_one_bound_ends_it() {
    let mut carrier = carrier();
    // A parcel that was delivered is taken again, for ever.
    carrier["reactions"].as_array_mut().unwrap().push(on("take-again", "parcels.delivered", &["carrier.taken"]));
    assert_eq!(
        wrong(&catalogue(vec![parcels(), carrier.clone()])),
        [pair("endless-cycle", "carrier.taken, parcels.delivered")]
    );
    carrier["reactions"][1]["at_most_per_key"] = json!(3);
    assert_eq!(wrong(&catalogue(vec![parcels(), carrier])), []);
}

#[test]
fn a_event_that_leads_to_itself_is_a_cycle() {
    let mut parcels = parcels();
    parcels["reactions"].as_array_mut().unwrap().push(on("echo", "parcels.delivered", &["parcels.delivered"]));
    assert_eq!(wrong(&catalogue(vec![parcels, carrier()])), [pair("endless-cycle", "parcels.delivered")]);
}

#[test]
fn a_recurring_cycle_is_no_error_and_hides_no_loop_beside_it() {
    let mut parcels = parcels();
    let mut renew = on("renew", "parcels.booked", &["parcels.booked"]);
    renew["at_most_per_key"] = json!(sagamesh_contracts::publishes![].recurring().limit_per_key());
    parcels["reactions"].as_array_mut().unwrap().push(renew);
    let recurring = catalogue(vec![parcels.clone(), carrier()]);
    assert_eq!(wrong(&recurring), []);
    assert!(Graph::new(&recurring).to_string().ends_with("cycle of Booked: recurs through Booked of parcels/renew\n"));

    let mut carrier = carrier();
    carrier["reactions"].as_array_mut().unwrap().push(on("take-again", "carrier.taken", &["carrier.taken"]));
    parcels["reactions"].as_array_mut().unwrap().push(on("book-again", "carrier.taken", &["parcels.booked"]));
    assert_eq!(wrong(&catalogue(vec![parcels, carrier])), [pair("endless-cycle", "carrier.taken, parcels.booked")]);
}

#[test]
fn a_flow_may_end_with_its_entry_or_with_a_later_request() {
    let begun = "plans.begun";
    let ended = "plans.ended";
    let recurring = sagamesh_contracts::catalogue::Reaction::RECURRING;
    for (bound, end) in [(3, begun), (3, ended), (recurring, ended)] {
        let mut plans = catalogue(vec![json!({
            "service": "plans",
            "facts": [
                { "type": "plans.begun.v1", "revision": 1, "outcome": ["entry"] },
                { "type": "plans.ended.v1", "revision": 1, "outcome": ["end"] },
            ],
            "actions": [{ "name": "begin", "emits": [begun] }, { "name": "cancel", "emits": [ended] }],
            "reactions": [{ "subscriber": "renew", "on": begun, "majors": [1], "emits": [begun], "at_most_per_key": bound }],
        })]);
        plans.flows =
            serde_json::from_value(json!([{ "name": "plan", "entry": begun, "terminal": [end], "steps": [] }]))
                .unwrap();
        assert_eq!(wrong(&plans), []);
    }
}

#[test]
fn only_a_failure_without_a_subscriber_is_an_error() {
    let mut unsubscribed = parcels();
    unsubscribed["reactions"] = json!([]);
    let found = wrong(&catalogue(vec![unsubscribed, carrier()]));
    assert_eq!(
        found,
        [
            pair("unheard-failure", "carrier.refused"),
            pair("unsaid-fact", "parcels.withdrawn"),
            pair("unsaid-fact", "parcels.delivered"),
            // No path leads from the refusal to the event that undoes the booking.
            pair("undo-unreachable", "parcels.booked"),
        ]
    );
}

#[test]
fn an_event_for_other_teams_is_a_warning() {
    for roles in [&[][..], &["note"], &["entry"]] {
        let prices = json!({
            "service": "prices",
            "facts": [event("prices.changed", roles)],
            "actions": [{ "name": "change", "emits": ["prices.changed"] }],
            "reactions": [],
        });
        let expected = Finding::warning("unheard-fact", "prices.changed", "no service here subscribes to it");
        assert_eq!(check::all(&catalogue(vec![prices])), [expected]);
    }
}

#[test]
fn an_unreachable_subscriber_is_found() {
    let mut parcels = parcels();
    parcels["actions"] = json!([]);
    let found = wrong(&catalogue(vec![parcels, carrier()]));
    assert_eq!(
        found,
        [
            pair("unsaid-fact", "parcels.booked"),
            pair("unfed-subscriber", "parcels/withdraw"),
            pair("unfed-subscriber", "parcels/close"),
            pair("unfed-subscriber", "carrier/take"),
        ]
    );
}

#[test]
fn an_effect_must_name_a_declared_undo_event() {
    let of = |undone_by: &str| {
        let mut parcels = parcels();
        parcels["facts"][0]["undone_by"] = json!(undone_by);
        wrong(&catalogue(vec![parcels, carrier()]))
    };
    assert_eq!(of("parcels.forgotten"), [pair("undo-missing", "parcels.booked")]);
    assert_eq!(of("parcels.delivered"), [pair("undo-missing", "parcels.booked")]);
    let mut nothing = parcels();
    nothing["facts"][0].as_object_mut().unwrap().remove("undone_by");
    assert_eq!(wrong(&catalogue(vec![nothing, carrier()])), [pair("undo-missing", "parcels.booked")]);
}

/// If a step after an effect can fail, the effect's undo must be reachable from that failure.
#[test]
fn an_effect_whose_undo_cannot_be_reached_from_a_later_failure_is_found() {
    let customs = json!({
        "service": "customs",
        "facts": [effect("customs.declared", "customs.revoked"), event("customs.revoked", &["undo"]),
                  event("customs.rejected", &["failure"])],
        "actions": [{ "name": "revoke", "emits": ["customs.revoked"] }],
        "reactions": [on("declare", "carrier.taken", &["customs.declared"]),
                      on("inspect", "customs.declared", &["customs.rejected"])],
    });
    let mut subscribed = parcels();
    subscribed["reactions"].as_array_mut().unwrap().push(on(
        "withdraw-rejected",
        "customs.rejected",
        &["parcels.withdrawn"],
    ));
    let found = wrong(&catalogue(vec![subscribed, carrier(), customs]));
    assert_eq!(found, [pair("undo-unreachable", "customs.declared")]);
}

#[test]
fn a_failure_that_leads_to_no_end_is_found() {
    let mut parcels = parcels();
    parcels["facts"][1]["outcome"] = json!(["undo"]);
    parcels["facts"][2]["outcome"] = json!(["end"]);
    assert_eq!(wrong(&catalogue(vec![parcels, carrier()])), [pair("no-end", "carrier.refused")]);
}

#[test]
fn unknown_foreign_and_duplicate_names_are_found() {
    let stranger = json!({
        "service": "stranger",
        "facts": [event("parcels.booked", &["note"])],
        "reactions": [on("a", "parcels.gone", &[]), on("b", "carrier.taken", &["parcels.delivered", "stranger.nothing"]),
                      { "subscriber": "c", "on": "carrier.taken", "majors": [1, 2], "emits": [] },
                      on("c", "carrier.taken", &[])],
    });
    let found = wrong(&catalogue(vec![parcels(), carrier(), stranger]));
    let expected = [
        pair("foreign-fact", "parcels.booked"),
        pair("unknown-fact", "stranger/a"),
        pair("unpublished-major", "stranger/c"),
        pair("two-majors", "stranger/c"),
        pair("subscriber-twice", "stranger/c"),
        pair("foreign-fact", "stranger/b"),
        pair("unknown-fact", "stranger/b"),
    ];
    assert_eq!(found, expected);
}

/// Without an entry event, every path check would pass vacuously.
#[test]
fn a_catalogue_without_an_entry_event_is_an_error() {
    let mut parcels = parcels();
    parcels["facts"][0]["outcome"] = json!(["effect"]);
    assert_eq!(wrong(&catalogue(vec![parcels, carrier()])), [pair("no-entry", "catalogue")]);
}

#[test]
fn a_flow_that_its_services_cannot_complete_is_found() {
    let mut all = catalogue(vec![parcels(), carrier()]);
    all.flows = serde_json::from_value(json!([{
        "name": "parcel", "entry": "parcels.booked", "terminal": ["parcels.delivered", "parcels.lost"],
        "steps": [
            { "after": "parcels.booked", "expect": ["carrier.taken", "carrier.refused"], "within_seconds": 9, "owner": "carrier" },
            { "after": "carrier.taken", "expect": ["parcels.withdrawn"], "within_seconds": 9, "owner": "parcels" },
        ]
    }]))
    .unwrap();
    assert_eq!(wrong(&all), [pair("flow-end", "parcel"), pair("flow-step", "parcel")]);
}

#[test]
fn a_step_may_be_completed_through_a_scheduled_event_and_names_only_declared_ones() {
    let held = "rooms.held";
    let expired = "rooms.expired";
    let released = "rooms.released";
    let by_subscriber = (json!([held]), vec![on("wait", held, &[expired]), on("release", expired, &[released])]);
    let by_request = (json!([held, expired]), vec![on("release", expired, &[released])]);
    for (requested, reactions) in [by_subscriber, by_request] {
        let mut rooms = catalogue(vec![json!({
            "service": "rooms",
            "facts": [event(held, &["entry"]), event(expired, &["note"]), event(released, &["end"])],
            "actions": [{ "name": "hold", "emits": requested }],
            "reactions": reactions,
        })]);
        let step = json!({ "after": held, "expect": [released], "within_seconds": 900, "owner": "rooms" });
        let flows = json!([{ "name": "hold", "entry": held, "terminal": [released], "steps": [step] }]);
        rooms.flows = serde_json::from_value(flows).unwrap();
        assert_eq!(wrong(&rooms), []);
        rooms.flows[0].steps[0].given = Some("rooms.expird".to_owned());
        assert_eq!(wrong(&rooms), [pair("unknown-fact", "hold")]);
    }
}

#[test]
fn drawings_have_every_node_and_edge_once() {
    let graph = Graph::new(&catalogue(vec![parcels(), carrier()]));
    let mermaid = draw::mermaid(&graph);
    let dot = draw::dot(&graph);
    // book, withdraw, close, take: one incoming arrow for each but the first, and one outgoing for each published event.
    let arrows = 3 + 5;
    assert_eq!(mermaid.matches("-->").count(), arrows, "{mermaid}");
    assert_eq!(dot.matches(" -> ").count(), arrows, "{dot}");
    for line in [
        "    by_carrier_take[\"take\"]",
        "    fact_parcels_booked([\"Booked\"])",
        "  fact_parcels_booked --> by_carrier_take",
    ] {
        assert!(mermaid.lines().any(|drawn| drawn == line), "{line}: {mermaid}");
    }
    assert!(dot.contains("fact_carrier_refused [label=\"Refused\", style=dashed];"), "{dot}");
    assert_eq!(dot.matches('{').count(), dot.matches('}').count());
}

#[test]
fn the_text_lists_publishers_and_subscribers() {
    let text = Graph::new(&catalogue(vec![parcels(), carrier()])).to_string();
    let expected = "\
parcels
  book      request or timer  publishes Booked
  withdraw  on Refused        publishes Withdrawn
  close     on Taken          publishes Delivered
  Booked (entry, effect, undone by Withdrawn), consumed by carrier/take
  Withdrawn (undo, end), consumed by nobody
  Delivered (end), consumed by nobody

carrier
  take  on Booked  publishes Taken or Refused
  Taken (note), consumed by parcels/close
  Refused (failure), consumed by parcels/withdraw

";
    assert_eq!(text, expected);
}

#[test]
fn a_catalogue_is_read_from_its_own_folder_or_the_one_above() {
    let events = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../events");
    let by_name = |mut catalogue: Catalogue| {
        catalogue.services.sort_by(|a, b| a.service.cmp(&b.service));
        catalogue
    };
    let own = by_name(Catalogue::load(&[events.join("catalogue")]).unwrap());
    assert_eq!(own.services.len(), 4);
    assert_eq!(by_name(Catalogue::load(std::slice::from_ref(&events)).unwrap()), own);
    assert!(Catalogue::load(&[events.join("schemas")]).is_err());
}

#[test]
fn a_subscriber_of_a_newer_version_must_upcast_the_older_ones() {
    let mut parcels = parcels();
    let mut carrier = carrier();
    carrier["facts"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "type": "carrier.refused.v2", "revision": 1, "outcome": ["failure"] }));
    assert_eq!(wrong(&catalogue(vec![parcels.clone(), carrier.clone()])), [], "no subscriber has to upgrade");
    parcels["reactions"][0]["majors"] = json!([2]);
    let unlifted = pair("unlifted-major", "parcels/withdraw");
    assert_eq!(wrong(&catalogue(vec![parcels.clone(), carrier.clone()])), std::slice::from_ref(&unlifted));
    parcels["reactions"][0]["lifts"] = json!([2]);
    let newer = pair("lifts-newer", "parcels/withdraw");
    assert_eq!(wrong(&catalogue(vec![parcels.clone(), carrier.clone()])), [newer, unlifted]);
    parcels["reactions"][0]["lifts"] = json!([1]);
    assert_eq!(wrong(&catalogue(vec![parcels, carrier])), []);
}
