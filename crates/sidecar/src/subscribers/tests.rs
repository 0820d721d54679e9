use super::*;

const FILE: &str = "[subscribers.grant-credit]\nevent = \"members.joined.v2\"\nurl = \"/grant\"\n";

fn parse(bytes: impl AsRef<[u8]>) -> Result<Subscribers, String> {
    Subscribers::parse(bytes.as_ref(), "file", "credits").map_err(|error| error.to_string())
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let utf_16: Vec<u8> = format!("\u{feff}{FILE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [FILE.to_owned(), format!("\u{feff}{FILE}"), FILE.replace('\n', "\r\n"), FILE.replace('\n', "\r")];
    for saved in texts.map(String::into_bytes).into_iter().chain([utf_16]) {
        let Subscribers { subscribers, text, .. } = parse(saved).unwrap();
        let Subscriber { name, address, mode, options, .. } = &subscribers[0];
        assert_eq!((&**name, address, &*text), ("grant-credit", &Address::Path("/grant".to_owned()), FILE));
        assert_eq!((*mode, options.policy), (Mode::Claim, Policy::default()));
    }
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (added, expected) in [
        ("publish = []", "4: unknown key `publish`; did you mean `publishes`?"),
        ("publishes = [\"members.left.v1\"]", "4: credits cannot publish members.left.v1"),
        ("publishes = [\"credits.granted\"]", "4: \"credits.granted\" is not of the form"),
        ("timeout = \"0s\"", "4: \"0s\" is no duration"),
        ("backoff = \"25h\"", "4: \"25h\" is no duration"),
        ("mode = \"reply\"\ngive_up = true", "5: only an outside call of a library can give up"),
        ("give_up_after = \"1h\"", "4: `give_up_after` needs a call that has `give_up`"),
        ("attempts = 0", "4: invalid value"),
        ("mode = \"push\"", "4: unknown variant `push`, expected `claim` or `reply`"),
        ("fair_among = \"Tenant\"", "4: \"Tenant\" cannot name a context value"),
        ("rate_for_each = \"10/s\"", "4: `rate_for_each` needs the context value to count by"),
        ("fair_among = \"tenant\"\nrate_for_each = \"0/s\"", "5: \"0/s\" is no rate"),
        ("fair_among = \"tenant\"\nrate_for_each = \"10/day\"", "5: \"10/day\" is no rate"),
        ("rate_limit = \"fast\"", "4: \"fast\" is no rate"),
        ("transaction = true", "4: only a step of a saga has `transaction`"),
        ("older_majors = [2]", "4: 2 is no older major version"),
        ("batch = 8", "4: this needs a program that speaks the libraries' protocol"),
        ("key = \"id\"", "4: only a step of a saga has a `key`"),
        ("[subscribers.z]\nevent = \"a.b.v1\"", "4: missing field `url`"),
        ("[roles]\nrest = []", "5: unknown key `rest`; did you mean `rests`?"),
        ("[roles]\nrests = [\"members.left.v1\"]", "5: credits cannot publish members.left.v1"),
        ("[roles]\noffered = [\"credits.lent.v1\"]", "5: invalid type: string \"credits.lent.v1\", expected a table"),
        ("[roles]\nroutes = { lend = \"POST /loans\" }", "5: \"lend\" is no publisher"),
        ("[publishers]\nlend = []\n[roles.routes]\nlend = \"/loans\"", "7: \"/loans\" is no route"),
        ("[publishers]\ngrant-credit = []", "5: a subscriber has this name too"),
        ("[publishers]\n\"a b\" = []", "5: \"a b\" cannot name"),
        ("[subscribers.z]\nevent = \"members.joined.v1\"\nurl = \"/\"", "5: grant-credit reads other major versions"),
        ("[subscribers.z]\nevent = \"a.b.v1\"\nurl = \"grant\"", "6: a URL begins with http://"),
        ("[subscribers.z]\nevent = \"a.b.v1\"\nurl = \"https://localhost\"", "6: the sidecar has no TLS client"),
        ("[subscribers.z]\nevent = \"a.b.v1\"\nurl = \"http://a:b@localhost\"", "6: the URL has credentials"),
    ] {
        let error = parse(format!("{FILE}{added}")).unwrap_err();
        assert!(error.starts_with(&format!("file:{expected}")), "{added}: {error}");
    }
}

const OF_LIBRARY: &str = r#"protocol = 1
[sagas.loan.steps.loan-on-joined]
event = "members.joined.v1"
key = "member_id"
[operations.lend]
route = "POST /loans"
publishes = ["credits.lent.v1"]
[crons.close-day]
schedule = "0 18 * * MON-FRI"
publishes = ["credits.day_closed.v1"]
[subscribers.count]
event = "members.left.v1"
url = "/mesh/subscribers/count"
"#;

#[test]
fn steps_are_subscribers_and_operations_and_schedules_are_publishers() {
    let parsed = parse(OF_LIBRARY).unwrap();
    let addresses = Vec::from_iter(parsed.subscribers.iter().map(|it| &it.address));
    let paths = ["/mesh/subscribers/count", "/mesh/steps/loan-on-joined"].map(|path| Address::Path(path.to_owned()));
    assert_eq!(addresses, [&paths[0], &paths[1]]);
    assert!(parsed.subscribers.iter().all(|it| parsed.is_of_library(it)));
    assert_eq!(Vec::from_iter(parsed.emitters().into_values()), [["close-day"], ["lend"]]);
}

#[test]
fn a_mistake_in_what_a_library_declares_is_named_with_its_line() {
    for (old, new, expected) in [
        ("protocol = 1", "protocol = 2", "1: this meshctl speaks protocol 1"),
        ("protocol = 1", "", "2: this needs a program that speaks the libraries' protocol"),
        ("loan-on-joined", "count", "2: a subscriber or another step has this name too"),
        ("loan-on-joined", "\"../x\"", "2: \"../x\" cannot name a step"),
        ("key = \"member_id\"", "reset = true", "4: a step has no `url`, `mode`, `read_model`"),
        ("key = \"member_id\"", "batch = 257", "4: a batch has at most 256"),
        ("POST /loans", "/loans", "6: \"/loans\" is no route"),
        ("close-day", "lend", "8: another publisher, operation or cron schedule has this name too"),
        ("0 18", "0 25", "9: pattern \"0 25 * * MON-FRI\""),
        ("/count\"", "/count\"\n[requests.lend]", "14: \"lend\" is no publisher"),
        ("/count\"", "/count\"\n[[tables]]\nname = \"t\"\nkey = {}", "16: unknown key `key`"),
        ("/count\"", "/count\"\nbatch = 257", "14: a batch has at most 256"),
        ("/count\"", "/other\"\nreset = true", "14: this needs the library's route"),
        ("/count\"", "/count\"\nbatch = 2\nmode = \"reply\"", "14: a subscriber in `reply` mode has no transaction"),
    ] {
        let error = parse(OF_LIBRARY.replace(old, new)).unwrap_err();
        assert!(error.starts_with(&format!("file:{expected}")), "{new}: {error}");
    }
}

#[test]
fn a_damaged_file_is_valid_or_refused_at_one_of_its_lines() {
    let mut random = fastrand::Rng::with_seed(42);
    for _ in 0..500 {
        let mut bytes = FILE.as_bytes().to_vec();
        bytes[random.usize(..FILE.len())] = random.u8(..);
        match parse(&bytes) {
            Ok(parsed) => assert!(parsed.subscribers.iter().all(|it| it.event.check().is_ok())),
            Err(error) => assert!((1..=5).any(|line| error.starts_with(&format!("file:{line}: "))), "{error}"),
        }
    }
}

#[test]
fn a_duration_is_read_as_the_python_library_reads_it() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../libraries/duration-cases.json");
    let cases: serde_json::Value = std::fs::read_to_string(file).unwrap().parse().unwrap();
    for case in cases["texts"].as_array().unwrap() {
        let read = parse_duration(&Spanned::new(0..0, case["text"].as_str().unwrap().to_owned()));
        assert_eq!(read.ok(), case["ms"].as_u64().map(Duration::from_millis), "{case}");
    }
}
