//! Confirmation prompts for bulk operations.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::base::outcome::Failure;

/// More than so many are confirmed by typing their number.
const TYPED_ABOVE: u64 = 20;

/// Asks the user to confirm `what` (`redrive 7 dead letters`) on `mesh` by typing `count`. `yes` skips the prompt.
///
/// # Errors
/// A usage error when standard input is not a terminal; an error when it cannot be read.
pub fn confirm(mesh: &str, what: &str, count: u64, yes: bool) -> anyhow::Result<bool> {
    if yes {
        return Ok(true);
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!("cannot ask whether to {what} without a terminal: pass --yes")));
    }
    write!(io::stderr().lock(), "{} ", question(mesh, what, count))?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    Ok(is_yes(&answer, count))
}

/// The mesh is a part of it: a variable that was exported long ago may name another one than is meant.
fn question(mesh: &str, what: &str, count: u64) -> String {
    if count > TYPED_ABOVE { format!("{mesh}: type {count} to {what}") } else { format!("{mesh}: {what}? [y/N]") }
}

/// Whether the answer agrees: to many things by their number only.
fn is_yes(answer: &str, count: u64) -> bool {
    let answer = answer.trim();
    if count > TYPED_ABOVE {
        return answer == count.to_string();
    }
    matches!(answer.to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::{is_yes, question};

    #[test]
    fn a_question_names_the_mesh_and_what_is_done_to_how_much() {
        assert_eq!(
            question("nats://a:4222", "redrive 7 dead letters", 7),
            "nats://a:4222: redrive 7 dead letters? [y/N]"
        );
        assert_eq!(question("the dev run in x", "retry 21 events", 21), "the dev run in x: type 21 to retry 21 events");
    }

    #[test]
    fn many_things_are_confirmed_by_their_number() {
        assert!(is_yes("y\n", 20) && is_yes(" Yes ", 1));
        assert!(!is_yes("\n", 1) && !is_yes("no", 20) && !is_yes("20", 20));
        assert!(is_yes("21\n", 21));
        assert!(!is_yes("y", 21) && !is_yes("210", 21));
    }
}
