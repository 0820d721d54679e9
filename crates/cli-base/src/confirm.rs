//! Confirmation prompts for bulk operations.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::outcome::Failure;

/// Above this many items, the user confirms by typing their count.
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

/// The prompt. It names the mesh, because a long-forgotten environment variable may select the wrong one.
fn question(mesh: &str, what: &str, count: u64) -> String {
    if count > TYPED_ABOVE { format!("{mesh}: type {count} to {what}") } else { format!("{mesh}: {what}? [y/N]") }
}

/// Whether the answer confirms. Above `TYPED_ABOVE` items, only their exact count does.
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
    fn the_prompt_names_the_mesh_action_and_count() {
        assert_eq!(
            question("nats://a:4222", "redrive 7 dead letters", 7),
            "nats://a:4222: redrive 7 dead letters? [y/N]"
        );
        assert_eq!(question("the dev run in x", "retry 21 events", 21), "the dev run in x: type 21 to retry 21 events");
    }

    #[test]
    fn a_large_operation_is_confirmed_by_typing_its_count() {
        assert!(is_yes("y\n", 20) && is_yes(" Yes ", 1));
        assert!(!is_yes("\n", 1) && !is_yes("no", 20) && !is_yes("20", 20));
        assert!(is_yes("21\n", 21));
        assert!(!is_yes("y", 21) && !is_yes("210", 21));
    }
}
