//! Static checks of the `Dockerfile`. `cargo xtask image --trial` builds an image and runs it.

use std::process::Command;

use charts::{read, root};
use sagamesh_testkit::install;

use super::RUNTIME;

#[test]
fn hadolint_finds_nothing() {
    let program = RUNTIME.block_on(install::hadolint()).unwrap();
    let output = Command::new(program).arg(root().join("Dockerfile")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

/// Kubernetes can verify `runAsNonRoot` only for a numeric user, and the image has no shell to start the program.
#[test]
fn the_image_has_one_program_and_a_numeric_user() {
    let file = read("Dockerfile").unwrap();
    let lines = |word: &str| file.lines().filter_map(|line| line.strip_prefix(word)).map(str::trim).collect::<Vec<_>>();
    assert_eq!(lines("FROM "), ["scratch"]);
    assert_eq!(lines("USER "), ["65532:65532"]);
    assert_eq!(lines("ENTRYPOINT "), ["[\"/app\"]"]);
    // The program and the CA bundle.
    assert_eq!(lines("COPY ").len(), 2);
    assert!(lines("RUN ").is_empty(), "the image has no shell for RUN");
    // The chart and the image use the same user.
    let values = read("helm/service/values.yaml").unwrap();
    assert!(values.contains("runAsUser: 65532") && values.contains("runAsGroup: 65532"));
}

/// BuildKit applies `--chmod` to the folders that a `COPY` creates. Buildah does not, so the trial build would miss a wrong mode.
#[test]
fn every_user_can_enter_the_folders_that_a_dockerfile_creates() {
    for file in ["Dockerfile", "crates/scaffold/templates/project/Dockerfile.in"] {
        for line in read(file).unwrap().lines().filter(|line| !line.starts_with('#')) {
            for mode in line.split_whitespace().filter_map(|word| word.strip_prefix("--chmod=")) {
                assert_eq!(u32::from_str_radix(mode, 8).unwrap() & 0o555, 0o555, "{file}: {line}");
            }
        }
    }
}
