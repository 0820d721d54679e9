//! Adds the option `batch` to the call that constructs a service in Python or TypeScript.

use project::language::Language;

use super::draft::Draft;
use super::packages::Installed;
use crate::library_version::CURRENT;
use crate::scaffold::library::{Code, Package};

pub(super) fn add(draft: &mut Draft<'_>) -> anyhow::Result<()> {
    let project = draft.project;
    for service in project.library_services() {
        let Some(language) = Language::of_service(service) else { continue };
        let file = Code::of(project, &service.name).ok().flatten().map(|code| code.file);
        let text = file.as_ref().map(|file| draft.text(file)).transpose()?.flatten().unwrap_or_default();
        let path = file.as_ref().unwrap_or(&service.directory);
        let has_option = Installed::find(draft, Package { language, directory: &service.directory })?.is_current();
        let declared = service.subscribers.as_ref().map(|file| draft.text(file)).transpose()?.flatten();
        match with_batch(language, &service.name, &text) {
            Some(edited) if has_option || edited == text => draft.set_text(path, &edited)?,
            None if declared.is_some_and(|declared| declared.contains("\nbatch = ")) => {}
            _ => draft.leave(path, format!(
                "with the library {CURRENT}, give the service {} `{}`, so that its handlers share transactions under load",
                service.name,
                option(language)
            )),
        }
    }
    Ok(())
}

fn option(language: Language) -> &'static str {
    match language {
        Language::TypeScript => "batch: 256",
        Language::Python => "batch=256",
    }
}

/// The source with the option, unless it has a value already. `None` if the service's options are not written out in it.
fn with_batch(language: Language, service: &str, source: &str) -> Option<String> {
    let code = masked(language, source);
    let start = start_of_options(language, service, source, &code)?;
    let end = start + closing_bracket(&code[start..])?;
    let options = code[start..end].trim_end();
    if options.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|word| word == "batch") {
        return Some(source.to_owned());
    }
    // Spread options and quoted keys may hold a value too.
    if options.contains("**") || options.contains("...") || options.contains("\":") {
        return None;
    }
    let (before, after) = source.split_at(start + options.len());
    let comma = if options.is_empty() || options.ends_with(',') { "" } else { "," };
    let option = option(language);
    let Some(line_end) = code[before.len()..end].rfind('\n') else {
        return Some(format!("{before}{comma} {option}{after}"));
    };
    let (comments, rest) = after.split_at(line_end);
    let last_line = before.lines().next_back()?;
    let indent = &last_line[..last_line.len() - last_line.trim_start().len()];
    Some(format!("{before}{comma}{comments}\n{indent}{option},{rest}"))
}

/// The position after the bracket that opens the arguments in Python, or the object of options in TypeScript.
fn start_of_options(language: Language, service: &str, source: &str, code: &str) -> Option<usize> {
    let constructor = if language == Language::Python { " Service(" } else { " service(" };
    // A module's name may come before the constructor's.
    code.replace(['.', '='], " ").match_indices(constructor).find_map(|(at, _)| {
        let arguments = at + constructor.len();
        let quotes = ['"', '\''];
        let rest =
            source[arguments..].trim_start().strip_prefix(quotes)?.strip_prefix(service)?.strip_prefix(quotes)?;
        match language {
            Language::Python => Some(arguments),
            Language::TypeScript => Some(source.len() - rest.strip_prefix(',')?.trim_start().strip_prefix('{')?.len()),
        }
    })
}

/// The position of the first bracket that closes one from before `code`.
fn closing_bracket(code: &str) -> Option<usize> {
    let mut depth = 0;
    code.find(|letter: char| {
        depth += i32::from("([{".contains(letter)) - i32::from(")]}".contains(letter));
        depth < 0
    })
}

/// The source with a space for each byte of a comment, and a quote for each byte of a string.
fn masked(language: Language, source: &str) -> String {
    let (line_comment, enclosed) = match language {
        Language::Python => ("#", &[("\"\"\"", "\"\"\""), ("'''", "'''"), ("\"", "\""), ("'", "'")]),
        Language::TypeScript => ("//", &[("/*", "*/"), ("`", "`"), ("\"", "\""), ("'", "'")]),
    };
    let mut code = String::new();
    while let Some(letter) = source[code.len()..].chars().next() {
        let rest = &source[code.len()..];
        if rest.starts_with(line_comment) {
            code += &" ".repeat(rest.find('\n').unwrap_or(rest.len()));
        } else if let Some((open, close)) = enclosed.iter().find(|(open, _)| rest.starts_with(open)) {
            let inside = &rest[open.len()..];
            let is_escaped = |at: usize| inside[..at].bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
            let end = inside.match_indices(close).map(|(at, _)| at).find(|at| !is_escaped(*at));
            let mask = if *open == "/*" { " " } else { "\"" };
            code += &mask.repeat(end.map_or(rest.len(), |end| open.len() + end + close.len()));
        } else {
            code.push(letter);
        }
    }
    code
}

#[cfg(test)]
mod tests {
    use project::language::Language::{Python, TypeScript};

    use super::*;

    #[test]
    fn the_option_follows_the_last_one_and_never_replaces_a_value() {
        for (language, source, expected) in [
            (Python, "m = Service('a', Db(')'))", Some("m = Service('a', Db(')'), batch=256)")),
            (
                Python,
                "m = Service(\n  'a',\n  db  # batch)\n)",
                Some("m = Service(\n  'a',\n  db,  # batch)\n  batch=256,\n)"),
            ),
            (Python, "m = Service('a', batch=1)", Some("m = Service('a', batch=1)")),
            (Python, "m = Service('a', **options)", None),
            (Python, "# m = Service('a')\nm = Service('ab')\nn = MyService('a')", None),
            (TypeScript, "m = service('a', { db /* } */ })", Some("m = service('a', { db, batch: 256 /* } */ })")),
            (TypeScript, "m = service('a', {\n  db,\n})", Some("m = service('a', {\n  db,\n  batch: 256,\n})")),
            (TypeScript, "m = service('a', { 'batch': 1 })", None),
            (TypeScript, "m = service('a', options)", None),
        ] {
            assert_eq!(with_batch(language, "a", source).as_deref(), expected);
        }
    }

    #[test]
    fn any_source_gets_the_option_at_most_once() {
        let pieces = ["(", ")", "}", "'", "\"", "\\", "#", "//", "/*", "*/", "\n", ",", " ", "é"];
        let mut random = fastrand::Rng::with_seed(1);
        for (language, start) in [(Python, "m = Service('a', "), (TypeScript, "m = service('a', {")].repeat(1000) {
            let rest: String = (0..8).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let Some(once) = with_batch(language, "a", &format!("{start}{rest}")) else { continue };
            assert_eq!(with_batch(language, "a", &once).as_ref(), Some(&once), "{rest:?}");
        }
    }
}
