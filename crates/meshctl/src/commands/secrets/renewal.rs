//! Replaces the certificates of NATS without an outage.
//!
//! The new files are staged in `next/`, and the replaced CA certificates move to `old/`. Clients and servers trust both
//! generations during the renewal, so it does not matter which pod sees a step first.

use std::fs;
use std::path::Path;

use anyhow::Context;
use cli_base::json;
use cli_base::outcome::Failure;
use client::seeds::write_private;

use super::RotationStep;
use super::certificates::{self, FOR_CLIENTS, FOR_ROUTES};
use super::keyring::Place;

const NEXT: &str = "next";
const OLD: &str = "old";
/// The trust anchors. The routes' certificate is self-signed, so it is its own CA.
const AUTHORITIES: [&str; 2] = [FOR_CLIENTS[0], FOR_ROUTES[0]];

/// The progress of a renewal, derived from the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No renewal has begun. `next/` may hold a certificate supplied by the user.
    Idle,
    Added,
    /// `switch` was interrupted while it moved the files.
    Switching,
    Switched,
}

fn files() -> impl Iterator<Item = &'static str> {
    FOR_CLIENTS.into_iter().chain(FOR_ROUTES)
}

fn phase(folder: &Path) -> Phase {
    let is_next = |name: &str| folder.join(NEXT).join(name).exists();
    match AUTHORITIES.iter().all(|name| folder.join(OLD).join(name).exists()) {
        // The routes' key is the last file to be written, and the last to be moved.
        true if is_next(FOR_ROUTES[1]) => Phase::Switching,
        true => Phase::Switched,
        false if files().all(is_next) => Phase::Added,
        false => Phase::Idle,
    }
}

/// Performs one step of a renewal. The last step can be repeated, since its output may not have been applied.
pub(super) fn take(step: RotationStep, folder: &Path, place: &Place) -> anyhow::Result<()> {
    let next = folder.join(NEXT);
    let old = folder.join(OLD);
    match (step, phase(folder)) {
        (RotationStep::Add, Phase::Idle | Phase::Added) => {
            certificates::create_for_clients(&next, place)?;
            certificates::verify(&next, place)?;
            certificates::create_for_routes(&next)
        }
        (RotationStep::Switch, Phase::Added) => {
            certificates::verify(&next, place)?;
            for name in AUTHORITIES {
                write_private(&old.join(name), &json::read_bytes(&folder.join(name))?)?;
            }
            promote(&next, folder)
        }
        (RotationStep::Switch, Phase::Switching) => promote(&next, folder),
        (RotationStep::Finish, Phase::Switched) => AUTHORITIES.iter().try_for_each(|name| {
            let file = old.join(name);
            fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))
        }),
        (RotationStep::Switch, Phase::Switched) | (RotationStep::Finish, Phase::Idle) => Ok(()),
        (RotationStep::Switch, Phase::Idle) => Err(due("add")),
        (RotationStep::Add, Phase::Switched) => Err(due("finish")),
        (RotationStep::Add, Phase::Switching) | (RotationStep::Finish, Phase::Added | Phase::Switching) => {
            Err(due("switch"))
        }
    }
}

fn promote(next: &Path, folder: &Path) -> anyhow::Result<()> {
    for name in files().filter(|name| next.join(name).exists()) {
        let file = next.join(name);
        fs::rename(&file, folder.join(name)).with_context(|| format!("cannot rename {}", file.display()))?;
    }
    Ok(())
}

fn due(step: &str) -> anyhow::Error {
    Failure::usage(format!("the next step of `meshctl secrets renew` is `{step}`"))
}

/// Reads a PEM file for its Secret. During a renewal, a CA certificate is followed by that of the other generation. A server
/// presents the first certificate in the routes' file and trusts all of them, so routes need no other configuration.
pub(super) fn read(folder: &Path, name: &str) -> anyhow::Result<Vec<u8>> {
    let plain = |file: &Path| json::read_bytes(file).map(|bytes| envelope::text::plain(&bytes));
    let other = match phase(folder) {
        Phase::Idle => None,
        Phase::Added => Some(NEXT),
        Phase::Switched => Some(OLD),
        // After an interrupted switch, a certificate and its key may be of different generations.
        Phase::Switching => return Err(due("switch")),
    };
    let mut pem = plain(&folder.join(name))?;
    if let Some(other) = other.filter(|_| AUTHORITIES.contains(&name)) {
        pem.push(b'\n');
        pem.extend(plain(&folder.join(other).join(name))?);
    }
    Ok(pem)
}
