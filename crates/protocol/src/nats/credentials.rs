//! The two forms of a credentials file: a `.creds` document, or a bare nkey seed.

/// The user JWT of a `.creds` document, and the seed of either form. `None` for any other text.
pub fn jwt_and_seed(text: &str) -> Option<(Option<&str>, &str)> {
    let jwt = section(text, "NATS USER JWT");
    let seed = match jwt {
        Some(_) => section(text, "USER NKEY SEED")?,
        None => text.lines().map(str::trim).find(|line| line.starts_with("SU"))?,
    };
    Some((jwt, seed))
}

/// The one line between `-----BEGIN name-----` and its end marker.
fn section<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let lines = text.lines().map(str::trim).skip_while(|line| !(line.starts_with("---") && line.contains(name)));
    lines.skip(1).find(|line| !line.is_empty()).filter(|line| !line.starts_with("---"))
}

#[cfg(test)]
mod tests {
    use super::jwt_and_seed;

    #[test]
    fn a_creds_document_and_a_bare_seed_are_told_apart() {
        let creds = "-----BEGIN NATS USER JWT-----\neyJ0.a.b\n------END NATS USER JWT------\n\nkeep it secret\n\n\
                     -----BEGIN USER NKEY SEED-----\nSUAX\n------END USER NKEY SEED------\n";
        assert_eq!(jwt_and_seed(creds), Some((Some("eyJ0.a.b"), "SUAX")));
        for bare in ["SUAX\n", "SUAX\r\n"] {
            assert_eq!(jwt_and_seed(bare), Some((None, "SUAX")));
        }
    }
}
