//! Runs `cargo xtask publish` on a made-up release, with clients that only note how they were called.
#![expect(clippy::unwrap_used, reason = "a panic in a test helper fails the test")]

use std::fs;
use std::path::Path;
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const TAG: &str = concat!("v", env!("CARGO_PKG_VERSION"));

/// Writes the release and the clients. For this npm, only the library is already published.
const SET_UP: &str = r#"
mkdir bin release crates
cat > bin/npm <<'END'
#!/bin/sh
case "$1 $2" in
"view sagamesh@"*) echo found ;;
view*) exit 1 ;;
*) echo "${0##*/} $*" >> ../calls ;;
esac
END
chmod +x bin/npm
for client in skopeo helm twine; do ln -s npm bin/$client; done
cp bin/npm crates/publish.sh
tar -czf release/sagamesh-$V-crates.tar.gz crates
cd release
for program in sidecar orders payments inventory notifications meshctl; do
    touch sagamesh-$V-image-$program-amd64.tar
done
for name in mesh service shop sagamesh sagamesh-meshctl sagamesh-meshctl-linux-x64; do touch $name-$V.tgz; done
touch sagamesh-$V-py3-none-any.whl sagamesh_meshctl-$V-py3-none-manylinux_2_34_x86_64.whl
sha256sum * > SHA256SUMS
"#;

fn shell(home: &Path, script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).env("V", VERSION).current_dir(home).status().unwrap().success());
}

/// Publishes a release after `damage` has run on it. Returns the error, if any, and the clients' calls with `V` for the version.
fn publish(damage: &str, arguments: &[&str]) -> (Option<String>, String) {
    let scratch = testkit::scratch::dir("publish").unwrap();
    let home = scratch.path();
    shell(home, SET_UP);
    shell(home, damage);
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    xtask.args(["publish", "--registry", "oci.invalid/us/", "--from", "release"]).args(arguments).current_dir(home);
    let path = format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap());
    let output = xtask.env("PATH", path).output().unwrap();
    let error = (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap());
    (error, fs::read_to_string(home.join("calls")).unwrap_or_default().replace(VERSION, "V"))
}

#[test]
fn each_file_goes_to_its_registry_unless_it_is_there() {
    let (error, calls) = publish("", &[TAG]);
    assert_eq!(error, None);
    let calls = Vec::from_iter(calls.lines());
    let (images, others) = calls.split_at(6);
    let sidecar =
        "skopeo copy oci-archive:sagamesh-V-image-sidecar-amd64.tar docker://oci.invalid/us/event-mesh/sidecar:V";
    assert!(images.contains(&sidecar), "{images:?}");
    let expected = [
        "helm push mesh-V.tgz oci://oci.invalid/us/event-mesh/charts",
        "helm push service-V.tgz oci://oci.invalid/us/event-mesh/charts",
        "helm push shop-V.tgz oci://oci.invalid/us/event-mesh/charts",
        "npm publish ./sagamesh-meshctl-linux-x64-V.tgz",
        "npm publish ./sagamesh-meshctl-V.tgz",
        "twine upload --skip-existing sagamesh-V-py3-none-any.whl",
        "twine upload --skip-existing sagamesh_meshctl-V-py3-none-manylinux_2_34_x86_64.whl",
        "publish.sh --no-verify",
    ];
    assert_eq!(others, expected);
}

#[test]
fn a_dry_run_a_wrong_tag_and_a_damaged_release_upload_nothing() {
    assert_eq!(publish("", &[TAG, "--dry-run"]), (None, String::new()));
    for (damage, tag, expected) in [
        ("", "v0.0.1", "the tag is v0.0.1"),
        ("rm release/shop-*", TAG, "release has no shop-"),
        ("rm release/*-any.whl", TAG, "the wheels of the library and of meshctl"),
        ("echo more >> release/sagamesh-$V.tgz", TAG, "sha256sum"),
    ] {
        let (error, calls) = publish(damage, &[tag]);
        assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{error:?}");
        assert_eq!(calls, "");
    }
}
