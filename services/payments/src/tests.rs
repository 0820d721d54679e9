//! Tests the payments service against its catalogue entry and its page in the docs.

use std::collections::BTreeSet;

use events::catalogue;

use crate::service;

/// The subscribers in the code match the service's catalogue entry.
#[test]
fn the_service_matches_its_catalogue_entry() {
    let entry = catalogue::service("payments").unwrap();
    let description = service().description();
    let consumed = description["subscribers"].as_array().unwrap().iter().map(|subscriber| {
        let text = |field: &str| subscriber[field].as_str().unwrap().to_owned();
        (text("name"), text("hears"))
    });
    let declared = entry.reactions.iter().flat_map(|reaction| {
        reaction.majors.iter().map(|major| (reaction.subscriber.clone(), format!("{}.v{major}", reaction.on)))
    });
    assert_eq!(consumed.collect::<BTreeSet<_>>(), declared.collect());
    assert!(entry.actions.is_empty(), "requests to this service publish nothing");
}

/// The service's documentation page lists the events that each subscriber consumes and may publish.
#[test]
fn the_docs_page_matches_the_catalogue() {
    let entry = catalogue::service("payments").unwrap();
    let page = include_str!("service.md");
    for catalogue::Reaction { subscriber: name, on, emits, .. } in &entry.reactions {
        let row = page.lines().find(|line| line.starts_with('|') && line.contains(&format!("(`{name}`)")));
        let cells: Vec<&str> = row.unwrap_or_else(|| panic!("no row for {name}")).split('|').collect();
        let (consumed, documented) = (code_words(cells[1]), code_words(cells[3]));
        assert!(consumed.contains(&rust_name(on).as_str()), "{name}: {consumed:?}");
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
