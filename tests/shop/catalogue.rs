//! Tests the services with a database against their catalogue entries and their pages.

use std::collections::BTreeSet;

use events::catalogue;

#[test]
fn each_service_has_the_subscribers_of_its_catalogue_entry() {
    for (name, service) in [
        ("orders", orders::service(orders::Settings::default())),
        ("payments", payments::service()),
        ("inventory", inventory::service()),
    ] {
        let entry = catalogue::service(name).unwrap();
        let description = service.description();
        let consumed = description["subscribers"].as_array().unwrap().iter().map(|subscriber| {
            let text = |field: &str| subscriber[field].as_str().unwrap().to_owned();
            (text("name"), text("hears"))
        });
        let declared = entry.reactions.iter().flat_map(|reaction| {
            reaction.majors.iter().map(|major| (reaction.subscriber.clone(), format!("{}.v{major}", reaction.on)))
        });
        assert_eq!(consumed.collect::<BTreeSet<_>>(), declared.collect(), "{name}");
        assert!(name == "orders" || entry.actions.is_empty(), "requests to {name} publish nothing");
    }
}

#[test]
fn each_page_lists_the_events_that_the_handlers_consume_and_may_publish() {
    check_page("orders", include_str!("../../services/orders/src/service.md"));
    check_page("payments", include_str!("../../services/payments/src/service.md"));
    check_page("inventory", include_str!("../../services/inventory/src/service.md"));
}

fn check_page(service: &str, page: &str) {
    let entry = catalogue::service(service).unwrap();
    let actions = entry.actions.iter().map(|action| (&action.name, None, &action.emits));
    let reactions = entry.reactions.iter().map(|reaction| (&reaction.subscriber, Some(&reaction.on), &reaction.emits));
    for (name, on, emits) in actions.chain(reactions) {
        let row = page.lines().find(|line| line.starts_with('|') && line.contains(&format!("(`{name}`)")));
        let cells: Vec<&str> = row.unwrap_or_else(|| panic!("no row for {name}")).split('|').collect();
        let consumed = code_words(cells[1]);
        let documented = code_words(cells[3]);
        assert!(on.is_none_or(|event| consumed.contains(&rust_name(event).as_str())), "{name}: {consumed:?}");
        let emits: BTreeSet<String> = emits.iter().map(|event| rust_name(event)).collect();
        assert!(
            documented.iter().copied().eq(emits.iter()),
            "{name} may publish {emits:?}, but the page lists {documented:?}"
        );
    }
}

/// The words in backticks.
fn code_words(cell: &str) -> BTreeSet<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// Converts `orders.order_created` to `OrderCreated`.
fn rust_name(event: &str) -> String {
    let words = event.rsplit('.').next().unwrap_or_default().split('_');
    words.map(|word| format!("{}{}", word[..1].to_uppercase(), &word[1..])).collect()
}
