//! Temporary exemptions from findings: `waivers/<name>.md` beside the schemas.
//!
//! The file has the lines `rule: <rule>`, `subject: <subject>` and `expires: <yyyy-mm-dd>`; the rest is free text.
//! Every run reports a waiver, and an expired one is itself a finding.

use cli_base::outcome::Failure;
use envelope::Timestamp;
use project::contracts::files::ContractFiles;

use crate::graph::{Finding, Severity};

/// One parsed waiver file.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Waiver {
    name: String,
    rule: String,
    subject: String,
    /// The first day on which the waiver no longer applies, `yyyy-mm-dd`.
    expires: String,
}

/// Turns findings that are waived today into warnings.
pub(crate) fn apply(
    mut findings: Vec<Finding>,
    folders: &[ContractFiles],
    now: Timestamp,
) -> anyhow::Result<Vec<Finding>> {
    let today: String = now.to_string().chars().take("yyyy-mm-dd".len()).collect();
    for waiver in read(folders)? {
        if waiver.expires <= today {
            let detail = format!("it waives {} of {} and expired on {}", waiver.rule, waiver.subject, waiver.expires);
            findings.push(Finding::error("waiver-expired", waiver.name, detail));
            continue;
        }
        let mut used = false;
        for finding in &mut findings {
            if finding.rule == waiver.rule && finding.subject == waiver.subject {
                used = true;
                finding.severity = Severity::Warning;
                finding.detail += &format!(" (waived by {} until {})", waiver.name, waiver.expires);
            }
        }
        if !used {
            findings.push(Finding::warning("waiver-unused", waiver.name, "it matches no finding"));
        }
    }
    Ok(findings)
}

fn read(folders: &[ContractFiles]) -> anyhow::Result<Vec<Waiver>> {
    let mut waivers = Vec::new();
    for (name, bytes) in folders.iter().flat_map(|folder| folder.below("waivers")) {
        let waiver = parse(name, &String::from_utf8_lossy(&envelope::text::plain(bytes))).ok_or_else(|| {
            Failure::usage(format!("waivers/{name} must have the lines rule:, subject: and expires: yyyy-mm-dd"))
        })?;
        waivers.push(waiver);
    }
    waivers.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(waivers)
}

fn parse(name: &str, text: &str) -> Option<Waiver> {
    let value = |word: &str| {
        text.lines().find_map(|line| line.strip_prefix(word)?.strip_prefix(':').map(|value| value.trim().to_owned()))
    };
    let expires = value("expires")?;
    let is_date = expires.len() == 10
        && expires
            .char_indices()
            .all(|(at, character)| if matches!(at, 4 | 7) { character == '-' } else { character.is_ascii_digit() });
    if !is_date {
        return None;
    }
    Some(Waiver { name: name.to_owned(), rule: value("rule")?, subject: value("subject")?, expires })
}
