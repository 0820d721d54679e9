//! Runs the test kit under the runners that users have.

use rig::{Project, checkout};

use crate::MESHCTL;
use crate::suite::language::succeeds;

/// `cargo xtask packages --trial` also runs ts-jest, and the lowest TypeScript.
#[tokio::test]
async fn the_package_serves_node_without_a_loader_and_jest_and_vitest() {
    let mut project = Project::with_packages("libraries/runners", &[]).await;
    project.variables.push(("MESHCTL", MESHCTL.into()));
    project.expect(0, "init ../new --language typescript --service shop --no-sync").await;
    let copy = format!("cp '{}'/*.* . && mv ../new/vendor .", checkout("libraries/runners").display());
    succeeds(&project, &project.root, &copy).await;
    rig::library::unpack(&project.root);
    // With two copies, a `Reject` of one would be an unknown error to the other.
    let has_one_copy =
        r#"node -e "import('sagamesh').then((it) => assert.equal(it.Reject, require('sagamesh').Reject))""#;
    for line in [has_one_copy, "jest --cacheDirectory ../jest", "vitest run --globals"] {
        succeeds(&project, &project.root, line).await;
    }
}
