//! Runs the tests of `libraries/runners` on the package for npm. ts-jest is too slow for the system tests, so it also
//! runs here on the sources that `init` vendors.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use testkit::install;

use crate::tree::{self, with_folder};

const BABEL_JEST: &str = "../node_modules/.bin/jest --cacheDirectory ../jest";
const TS_JEST: &str = "../node_modules/.bin/jest --cacheDirectory ../jest --preset ts-jest";
const VITEST: &str = "../node_modules/.bin/vitest run --globals";
/// With two copies, a `Reject` of one would be an unknown error to the other.
const ONE_COPY: &str =
    r#"node -e "import('sagamesh').then((it) => assert.equal(it.Reject, require('sagamesh').Reject))""#;

const UNPACK: &str = r#"tar -xf "$PACKAGE" && mv package node_modules/sagamesh"#;
const VENDOR: &str = r#""$MESHCTL" init ../new --language typescript --service shop --no-sync >/dev/null &&
                        mv ../new/vendor . && ln -s ../vendor/sagamesh node_modules"#;

pub(super) fn run(package: &Path, built: &Path) -> anyhow::Result<()> {
    let (home, files) = (testkit::scratch::dir("runners")?, tree::root().join("libraries/runners"));
    let [manifest, lock] = ["package.json", "package-lock.json"].map(|file| fs::read_to_string(files.join(file)));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    symlink(runtime.block_on(install::node_packages(&manifest?, &lock?))?, home.path().join("node_modules"))?;
    // Away from the packed libraries, `init` vendors their sources.
    let meshctl = with_folder(home.path().join("bin/meshctl"))?;
    fs::copy(built, &meshctl)?;

    let as_npm_gets_it = [UNPACK, BABEL_JEST, TS_JEST, VITEST, ONE_COPY];
    for (name, lines) in [("packed", &as_npm_gets_it[..]), ("vendored", &[VENDOR, TS_JEST][..])] {
        let project = home.path().join(name);
        fs::create_dir_all(project.join("node_modules"))?;
        for line in [r#"cp "$FILES"/*.* ."#].iter().chain(lines) {
            let mut shell = Command::new("sh");
            shell.args(["-c", line]).env("FILES", &files).env("PACKAGE", package).env("MESHCTL", &meshctl);
            tree::run(shell.current_dir(&project))?;
        }
    }
    println!("Jest and Vitest passed");
    Ok(())
}
