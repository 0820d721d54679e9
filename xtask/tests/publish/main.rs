//! Runs `cargo xtask publish` on a made-up release, with the real clients and with registries on loopback.
#![expect(clippy::unwrap_used, reason = "a panic in a test helper fails the test")]

mod crates;
mod desk;

use desk::Desk;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PUBLISH: &str = r#""$XTASK" publish v$V --registry $OCI/us/ --from release"#;

/// One file in the middle of each registry's list.
const BREAK: &str = r"printf 'push service\nlinux-arm64\naarch64\npart3\n' >broken";

/// The files that the clients were told to upload since the last call. Cargo is asked for every crate, so it is left out.
async fn uploads(desk: &Desk) -> Vec<String> {
    let noted = desk.run("touch uploads; cat uploads; rm uploads").await.unwrap();
    let words = noted.split([' ', '\n', ':', '/']);
    words
        .filter(|word| [".tar", ".tgz", ".whl"].iter().any(|ending| word.ends_with(ending)))
        .map(str::to_owned)
        .collect()
}

async fn a_dry_run_a_wrong_tag_and_a_damaged_release_upload_nothing(desk: &Desk) {
    desk.run(&format!("{PUBLISH} --dry-run")).await.unwrap();
    for (damage, arguments, expected) in [
        (":", "v0.0.1 npm", "the tag is v0.0.1"),
        (":", "v$V npm oci", "need --registry"),
        ("rm damaged/*aarch64.whl", "v$V npm pypi", "has no sagamesh_meshctl-V-py3-none-manylinux_2_28_aarch64.whl"),
        ("echo more >>damaged/sagamesh-$V.tgz", "v$V npm", "sha256sum"),
    ] {
        let script =
            format!(r#"rm -rf damaged; cp -r release damaged; {damage}; "$XTASK" publish {arguments} --from damaged"#);
        let error = desk.run(&script).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(uploads(desk).await, [""; 0]);
}

#[tokio::test]
async fn after_a_failure_in_each_registry_a_second_run_uploads_the_rest_and_a_third_nothing() {
    let home = sagamesh_testkit::scratch::dir("publish").unwrap();
    let desk = Desk::start(home.path()).await;
    a_dry_run_a_wrong_tag_and_a_damaged_release_upload_nothing(&desk).await;

    let errors = desk.run(&format!("{BREAK}; {PUBLISH}")).await.unwrap_err();
    assert_eq!(errors.matches("the connection broke").count(), 4, "{errors}");
    let first = uploads(&desk).await;
    assert!(first[..6].iter().all(|file| file.starts_with("sagamesh-V-image-")), "{first:?}");
    let before_the_failures = [
        "mesh-V.tgz",
        "sagamesh-V.tgz",
        "sagamesh-meshctl-linux-x64-V.tgz",
        "sagamesh-V-py3-none-any.whl",
        "sagamesh_meshctl-V-py3-none-manylinux_2_28_x86_64.whl",
    ];
    assert_eq!(first[6..], before_the_failures);
    assert_eq!(*desk.crates.published.lock().unwrap(), ["part1", "part2"]);

    desk.run(&format!(": >broken; {PUBLISH}")).await.unwrap();
    let rest = [
        "service-V.tgz",
        "shop-V.tgz",
        "sagamesh-meshctl-linux-arm64-V.tgz",
        "sagamesh-meshctl-darwin-arm64-V.tgz",
        // The launcher comes last, so that nobody installs it without its program.
        "sagamesh-meshctl-V.tgz",
        "sagamesh_meshctl-V-py3-none-manylinux_2_28_aarch64.whl",
        "sagamesh_meshctl-V-py3-none-macosx_13_0_arm64.whl",
    ];
    assert_eq!(uploads(&desk).await, rest);
    assert_eq!(desk.crates.seconds_slept(), 1_200, "ten minutes for each of the sixth and the seventh crate");

    desk.run(PUBLISH).await.unwrap();
    assert_eq!(uploads(&desk).await, [""; 0]);
    assert_eq!(*desk.crates.published.lock().unwrap(), Vec::from_iter((1..=7).map(|number| format!("part{number}"))));
    for processor in ["amd64", "arm64"] {
        let inspect =
            format!("skopeo inspect --config --override-arch {processor} docker://$OCI/us/sagamesh/sidecar:$V");
        assert!(desk.run(&inspect).await.unwrap().contains(processor));
    }
}
