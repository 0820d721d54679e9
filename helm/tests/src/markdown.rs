//! Extracts code blocks and shell commands from Markdown pages.

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

/// The fenced blocks of a page in this language, in their order.
#[must_use]
pub fn blocks(page: &str, language: &str) -> Vec<String> {
    let opens = Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language.into())));
    let text = |event| if let Event::Text(text) = event { Some(text.into_string()) } else { None };
    let mut events = Parser::new(page);
    std::iter::from_fn(|| events.any(|event| event == opens).then(|| events.by_ref().map_while(text).collect()))
        .collect()
}

/// The commands in a page's `sh` blocks, split into words. Continued lines are joined and `for` loops are unrolled; `&`,
/// comments, pipes and redirections are dropped.
#[must_use]
pub fn commands(page: &str) -> Vec<Vec<String>> {
    let script = blocks(page, "sh").concat().replace("\\\n", "");
    unrolled(&script).iter().map(|line| words(line)).filter(|words| !words.is_empty()).collect()
}

/// The script's lines, with `for` loops unrolled.
fn unrolled(script: &str) -> Vec<String> {
    let mut written = Vec::new();
    let mut lines = script.lines();
    while let Some(line) = lines.next() {
        let head = line.trim().strip_prefix("for ").and_then(|rest| rest.strip_suffix("; do"));
        let Some((variable, values)) = head.and_then(|head| head.split_once(" in ")) else {
            written.push(line.to_owned());
            continue;
        };
        let body: Vec<&str> = lines.by_ref().take_while(|line| line.trim() != "done").collect();
        for value in values.split_whitespace() {
            let named =
                |line: &&str| line.replace(&format!("${{{variable}}}"), value).replace(&format!("${variable}"), value);
            written.extend(body.iter().map(named));
        }
    }
    written
}

/// Splits a command into words as a shell would, without expanding variables.
fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for character in command.chars() {
        match (character, quote) {
            ('\'' | '"', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            (_, Some(open)) if character == open => quote = None,
            ('#' | '&' | '>' | '|', None) if word.is_none() => break,
            (' ', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_for_loop_is_unrolled() {
        let page = "```sh\nfor user in a b; do\n  run \"$user-nats\" \\\n    ${user}_x\ndone\nrun c\n```\n";
        assert_eq!(commands(page), [vec!["run", "a-nats", "a_x"], vec!["run", "b-nats", "b_x"], vec!["run", "c"]]);
    }

    #[test]
    fn a_command_is_split_into_shell_words() {
        let page = "text\n```sh\nmeshctl dead show a/1 # the first\n\nhelm install \\\n  --set a='b c' x > out\nrun &\n```\n```sql\nselect 1\n```\n";
        assert_eq!(
            commands(page),
            [vec!["meshctl", "dead", "show", "a/1"], vec!["helm", "install", "--set", "a=b c", "x"], vec!["run"]]
        );
    }
}
