//! Finds or installs the browser for the tests of web pages.

use std::fs;
use std::path::{Path, PathBuf};

use super::debian::Apt;
use super::origin::{self, Origin};
use super::path_search;
use super::{Version, blocking, cache, open_to_all};
use crate::error::{Error, Result};

const OLDEST: Version = Version::new(123, 0, 0);
const NAMES: [&str; 4] = ["chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"];
const PACKAGE: &str = "chromium-headless-shell";
/// A server may have no font at all, and then no text has a size.
const FONTS: &str = "fonts-dejavu-core";
const LAUNCHER: &str = "chromium";

/// Finds Chromium or Chrome (123 or newer), or unpacks Debian's headless Chromium into the cache, once.
///
/// # Errors
/// [`Error::Unavailable`] with the remedy when it cannot be had.
pub async fn chromium() -> Result<PathBuf> {
    // No version is pinned: Debian keeps only the one with the latest security fixes, and conda-forge has none.
    blocking(|| path_search::any_of(&NAMES, OLDEST).or_install(&[&Headless])).await
}

struct Headless;

impl Origin for Headless {
    fn cached(&self) -> Option<PathBuf> {
        cache::existing(PACKAGE).map(|place| place.join(LAUNCHER))
    }

    fn install(&self, why: Option<&str>) -> Result<PathBuf> {
        let place = cache::once(PACKAGE, |partial| {
            origin::announce("Chromium", "the distribution's packages", why);
            download(partial).map_err(|why| {
                Error::Unavailable(format!(
                    "there is no Chromium on the PATH and none in the package {PACKAGE} ({why}): install Chromium or \
                     Chrome as one of {}, and try again",
                    NAMES.join(", ")
                ))
            })?;
            write_launcher(partial).map_err(Error::io("write the launcher of Chromium"))?;
            open_to_all(partial)?;
            // A program that does not run here must not get into the cache.
            Version::of(&partial.join(LAUNCHER)).map(drop)
        })?;
        Ok(place.join(LAUNCHER))
    }
}

/// Unpacks the browser, a font, and the libraries that the machine lacks.
fn download(root: &Path) -> Result<(), String> {
    let apt = Apt::fresh()?;
    let mut packages = apt.missing(PACKAGE)?;
    packages.retain(|name| name.starts_with("lib"));
    packages.extend([PACKAGE, "chromium-common", FONTS].map(str::to_owned));
    apt.unpack(&packages, root)
}

/// Writes a script that points the browser at the libraries and the font that were unpacked with it.
fn write_launcher(root: &Path) -> std::io::Result<()> {
    let system = format!("{}-linux-gnu", std::env::consts::ARCH);
    let script = format!(
        "#!/bin/sh\nroot=${{0%/*}}\n\
         export LD_LIBRARY_PATH=\"$root/usr/lib/{system}:$root/usr/lib/{system}/pulseaudio:$root/lib/{system}\"\n\
         export FONTCONFIG_FILE=\"${{FONTCONFIG_FILE:-$root/fonts.conf}}\"\n\
         exec \"$root/usr/lib/chromium/{PACKAGE}\" \"$@\"\n"
    );
    let fonts = "<fontconfig>\n  <dir prefix=\"relative\">usr/share/fonts</dir>\n  \
                 <cachedir prefix=\"xdg\">fontconfig</cachedir>\n</fontconfig>\n";
    fs::write(root.join("fonts.conf"), fonts)?;
    fs::write(root.join(LAUNCHER), script)
}
