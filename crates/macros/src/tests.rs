//! Tests that every error of the derive names its remedy. The crate `contracts` tests what a correct declaration expands to.

use crate::expand;

fn refusal(source: &str) -> String {
    expand::event(&syn::parse_str(source).unwrap()).map(|_| source).unwrap_err().to_string()
}

#[test]
fn a_mistake_in_the_attributes_names_its_remedy() {
    for (attributes, remedy) in [
        ("key = id", r#"add `#[event(domain = "flights")]`"#),
        (r#"domain = "a""#, "add `#[event(key = trip_id)]`"),
        (r#"domian = "a""#, r#"unknown attribute `domian`: did you mean `domain = "flights"`?"#),
        ("colour", "use one of domain, key, name"),
        ("domain = flights", r#"write it as `domain = "flights"`"#),
        ("domain", r#"write it as `domain = "flights"`"#),
        (r#"key = "id""#, "write it as `key = trip_id`"),
        (r#"domain = "Car-Hire""#, r#"such as "car_hire""#),
        (r#"domain = "a", domain = "b""#, "`domain` is given twice"),
        (r#"domain = "a" key = id"#, "a comma before the next"),
        ("major = 0", "from 1 to 999"),
        ("major = 1000", "from 1 to 999"),
        ("end = true", "write `end`"),
        ("offerd", "did you mean `offered`?"),
        (r#"domain = "a", key = id, end, rests"#, "remove `rests`"),
        ("effect", "write `effect(undone_by = FlightCancelled)`"),
        ("effect(undo = B)", "write `effect(undone_by = FlightCancelled)`"),
        ("undone_by = B", "write `effect(undone_by = FlightCancelled)`"),
        ("personal", "above the field"),
        ("upcast(from = 1)", "write `upcast(from = 1, with = v1::upcast)`"),
        (r#"domain = "a", key = id, upcast(from = 1, with = f)"#, "add `major = 2`"),
        (r#"domain = "a", key = id, major = 3, upcast(from = 1, with = f)"#, "add `upcast(from = 2"),
        (r#"domain = "a", key = id, major = 2, upcast(from = 1, with = f), upcast(from = 1, with = g)"#, "remove one"),
        (r#"domain = "a", key = di"#, "did you mean `key = id`?"),
        (r#"domain = "a", key = booking"#, "use one of id, note, mail"),
        (r#"domain = "a", key = note"#, "make it a required field"),
        (r#"domain = "a", key = mail"#, "use an identifier as the key"),
    ] {
        let fields = "id: String, note: Option<String>, #[event(personal)] mail: String";
        let refusal = refusal(&format!("#[event({attributes})] struct A {{ {fields} }}"));
        assert!(refusal.contains(remedy), "{attributes}: {refusal}");
    }
}

#[test]
fn a_type_that_cannot_be_an_event_names_its_remedy() {
    for (item, remedy) in [
        ("enum A { B }", "a struct with named fields"),
        ("struct A(String);", "a struct with named fields"),
        ("struct A<T> { id: T }", "remove its generic parameters"),
        ("struct A { #[event(key)] id: String }", "add `#[event(key = id)]` there"),
        ("struct A { id: String, #[event(private)] mail: String }", "takes `#[event(personal)]` only"),
        ("struct A { id: String, #[serde(flatten)] #[event(personal)] b: B }", "personal.json"),
        ("struct ThisNameIsFarTooLongToBeInASubject { id: String }", "add `#[event(name = "),
    ] {
        let refusal = refusal(&format!(r#"#[event(domain = "a", key = id)] {item}"#));
        assert!(refusal.contains(remedy), "{item}: {refusal}");
    }
}
