//! Tries the package for npm on the project in `libraries/runners`, with the tools that are too slow for the system tests.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use sagamesh_testkit::install;

use crate::tree;

const SET_UP: &str =
    r#"cp "$FILES"/*.* . && tar -xf "$PACKAGE" && mkdir node_modules && mv package node_modules/sagamesh"#;
const TS_JEST: &str = "../node_modules/.bin/jest --cacheDirectory ../jest --preset ts-jest";
/// The lowest compiler that the manual names. It checks our declarations too, as it finds them with and without `exports`. Those of
/// other packages may need a later one, so their errors are left out.
const LOWEST_TSC: &str = "for module in commonjs nodenext; do
    node ../node_modules/lowest-typescript/bin/tsc --noEmit --target es2022 --esModuleInterop --skipLibCheck false \
        --module $module >printed 2>&1
    ! grep --invert-match --regexp '^[.][.]/' --regexp '^ ' printed || exit 1
done";

pub(super) fn run(package: &Path, meshctl: &Path) -> anyhow::Result<()> {
    let home = sagamesh_testkit::scratch::dir("runners")?;
    let files = tree::root().join("libraries/runners");
    let [manifest, lock] = ["package.json", "package-lock.json"].map(|file| fs::read_to_string(files.join(file)));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    symlink(runtime.block_on(install::node_packages(&manifest?, &lock?))?, home.path().join("node_modules"))?;
    let project = home.path().join("shop");
    fs::create_dir(&project)?;
    for line in [SET_UP, TS_JEST, LOWEST_TSC] {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).env("FILES", &files).env("PACKAGE", package).env("MESHCTL", meshctl);
        tree::run(shell.current_dir(&project))?;
    }
    println!("ts-jest and the lowest TypeScript passed");
    Ok(())
}
