//! Finds the field path at an offset in a JSON text.

/// An object or array around the position.
enum Container<'a> {
    /// The name read last, with its escapes.
    Object(&'a str),
    /// How many commas were passed.
    Array(usize),
}

/// The path of the value at `offset`, as `lines[3].quantity`; empty at the top. The text before the offset must be JSON.
pub(super) fn field_at(text: &str, offset: usize) -> String {
    let mut around: Vec<Container<'_>> = Vec::new();
    let mut at = 0;
    // A field's name ends before its value starts, so a string that contains the offset is either the value or the name.
    while at < text.len() && at <= offset {
        let rest = &text[at..];
        match rest.as_bytes()[0] {
            b'{' => around.push(Container::Object("")),
            b'[' => around.push(Container::Array(0)),
            b'}' | b']' => drop(around.pop()),
            b',' => match around.last_mut() {
                Some(Container::Array(index)) => *index += 1,
                Some(Container::Object(name)) => *name = "",
                None => {}
            },
            b'"' => {
                let len = string_len(rest);
                if let Some(Container::Object(name @ "")) = around.last_mut() {
                    *name = rest.get(1..len - 1).unwrap_or_default();
                }
                at += len;
                continue;
            }
            _ => {}
        }
        at += rest.chars().next().map_or(1, char::len_utf8);
    }
    path(&around)
}

fn path(around: &[Container<'_>]) -> String {
    let mut path = String::new();
    for step in around {
        match step {
            Container::Object("") => {}
            Container::Object(name) => {
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(name);
            }
            Container::Array(index) => path.push_str(&format!("[{index}]")),
        }
    }
    path
}

/// Length of the string literal that `text` begins with, both quotes included.
fn string_len(text: &str) -> usize {
    let mut escaped = false;
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::field_at;

    #[test]
    fn fields_are_named_by_their_path() {
        let text = r#"{"a":1,"lines":[{"sku":"x,\"}","q":7},{"q":8}],"ä":{"b":[[9]]}}"#;
        let check = |literal: &str, path: &str| {
            let offset = text.find(literal).unwrap() + literal.len() - 1;
            assert_eq!(field_at(text, offset), path, "{literal}");
        };
        check("\"a\":1", "a");
        check("\"q\":7", "lines[0].q");
        check("x,", "lines[0].sku");
        check("\"q\":8", "lines[1].q");
        check("[[9", "ä.b[0][0]");
        assert_eq!(field_at(text, 0), "");
        assert_eq!(field_at("", 0), "");
    }

    #[test]
    fn an_offset_beyond_truncated_text_is_harmless() {
        assert_eq!(field_at(r#"{"a":"unterminated"#, 500), "a");
        assert_eq!(field_at(r#"{""#, 500), "");
    }
}
