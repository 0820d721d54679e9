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
        let Subscriber { name, address, mode, policy, .. } = &subscribers[0];
        assert_eq!((&**name, address, &*text), ("grant-credit", &Address::Path("/grant".to_owned()), FILE));
        assert_eq!((*mode, *policy), (Mode::Claim, Policy::default()));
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
        ("attempts = 0", "4: invalid value"),
        ("mode = \"push\"", "4: unknown variant `push`, expected `claim` or `reply`"),
        ("fair_among = \"Tenant\"", "4: \"Tenant\" cannot name a context value"),
        ("rate_for_each = \"10/s\"", "4: `rate_for_each` needs the context value to count by"),
        ("fair_among = \"tenant\"\nrate_for_each = \"0/s\"", "5: \"0/s\" is no rate"),
        ("fair_among = \"tenant\"\nrate_for_each = \"10/day\"", "5: \"10/day\" is no rate"),
        ("older_majors = [2]", "4: 2 is no older major version"),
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
