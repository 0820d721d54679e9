use super::*;
use crate::{call, operation, subscriber};

type Expand = fn(TokenStream, TokenStream) -> Result<TokenStream>;

/// Each attribute, with correct arguments and a correct signature.
const ATTRIBUTES: [(Expand, Usage, &str, &str); 3] = [
    (subscriber::expand, subscriber::USAGE, r#""a""#, "async fn f(tx: &mut Tx, event: E)"),
    (call::expand, call::USAGE, r#""a", record = g"#, "async fn f(call: Call, event: &E) -> Result<(), Failure>"),
    (operation::expand, operation::USAGE, r#""a""#, "async fn f(tx: &mut Tx, Path(id): Path<u8>, body: B)"),
];

fn refusal(expand: Expand, arguments: &str, signature: &str) -> String {
    let expanded = expand(arguments.parse().unwrap(), format!("{signature} {{}}").parse().unwrap());
    expanded.map(|_| signature).unwrap_err().to_string()
}

#[test]
fn a_mistake_in_the_arguments_shows_their_form() {
    for (expand, usage, _, signature) in ATTRIBUTES {
        for arguments in ["", "book_flight", r#""a", retries = 3"#, r#""a", publishes![A], publishes![B]"#] {
            let refusal = refusal(expand, arguments, signature);
            assert!(refusal.ends_with(&usage.arguments()), "{arguments}: {refusal}");
        }
    }
    let (expand, _, _, signature) = ATTRIBUTES[1];
    assert!(refusal(expand, r#""a""#, signature).contains("add `record = FUNCTION`"));
    assert!(refusal(expand, r#""a", record = g, give_up_after = T"#, signature).contains("add `give_up = FUNCTION`"));
    assert!(refusal(expand, r#""a", record = g, polcy = P"#, signature).contains("did you mean `policy`?"));
}

#[test]
fn a_mistake_in_the_signature_shows_its_form() {
    let own: [&[&str]; 3] = [
        &["async fn f(tx: &Tx, event: E)", "async fn f(tx: &mut Tx, event: &E)", "async fn f(tx: &mut Tx)"],
        &["async fn f(call: Call, event: E) -> Result<(), Failure>", "async fn f(call: Call, event: &E)"],
        &["async fn f(tx: &mut Tx, id: u8, body: B)", "async fn f(tx: &mut Tx, body: &B)"],
    ];
    for ((expand, usage, arguments, correct), own) in ATTRIBUTES.into_iter().zip(own) {
        let blocking = correct.replace("async ", "");
        let generic = correct.replace("f(", "f<E>(");
        for signature in [&*blocking, &generic, "async fn f(event: E)"].iter().chain(own) {
            let refusal = refusal(expand, arguments, signature);
            assert!(refusal.contains(usage.signature), "{signature}: {refusal}");
        }
    }
}
