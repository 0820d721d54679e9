//! Writes the files of a release that `docs/install.md` starts from, and unpacks them with the page's commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use tokio::runtime::Runtime;

use super::images::{self, REGISTRY, TEAM_TAG};
use super::page::Page;
use super::shell::Shell;
use crate::dist::Build;
use crate::image::Platform;
use crate::tree::{self, with_folder};
use crate::{dist, image};

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The version that an upgrade goes to: the same charts and programs under another name.
pub(super) const NEXT: &str = concat!(env!("CARGO_PKG_VERSION"), "-next");

/// The name of the archive's top folder.
pub(super) fn archive() -> String {
    dist::name(Build::Optimised)
}

/// Leaves the files in `state/release`. Takes the programs from `built`, if given. Returns the `meshctl` of the archive.
pub(super) fn write(runtime: &Runtime, built: Option<&Path>, state: &Path, with_shop: bool) -> anyhow::Result<PathBuf> {
    let program = |name: &str| match built {
        Some(folder) => folder.join(name).canonicalize().with_context(|| format!("{} has no {name}", folder.display())),
        None => image::program(name),
    };
    let out = state.join("release");
    let archive = archive();
    let meshctl = with_folder(state.join(&archive).join("bin/meshctl"))?;
    fs::copy(program("meshctl")?, &meshctl)?;
    dist::stage_data(&state.join(&archive))?;
    dist::libraries::pack(&state.join(&archive))?;
    dist::pack(state, &archive, &out, true)?;
    dist::package_charts(&out)?;

    let names: &[&str] = if with_shop { &image::PROGRAMS } else { &["meshctl", "sidecar"] };
    for name in names {
        let file = program(name)?;
        if is_static(&file)? {
            runtime.block_on(image::archive(name, &[(Platform::host(), file)], &out))?;
        } else {
            println!("{name} is not static, so its image is not that of a release");
            let packed = images::of_program(state, &file, image::name(name, VERSION))?;
            fs::rename(packed, out.join(image::archive_name(name)))?;
        }
    }
    if with_shop {
        // No release has the program that places orders.
        fs::copy(program("shop")?, state.join("shop"))?;
        images::of_program(state, &program("loyalty")?, format!("{REGISTRY}/loyalty/loyalty:{TEAM_TAG}"))?;
    }
    Ok(meshctl)
}

fn is_static(program: &Path) -> anyhow::Result<bool> {
    Ok(!tree::output(Command::new("readelf").arg("--dynamic").arg(program))?.contains("(NEEDED)"))
}

/// Empties the working directory, and unpacks the release in it. Adds the charts of the version [`NEXT`].
pub(super) async fn unpack(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    fs::remove_dir_all(&shell.desk)?;
    fs::create_dir(&shell.desk)?;
    shell.run(r#"ln -s "$STATE"/release/* ."#).await?;
    copy_images(shell, &page.unpack[0]).await?;
    // The library chart keeps its version, since a team's own chart takes the sidecar's tag from it.
    shell
        .run(&format!("sed -i 's/^appVersion: .*/appVersion: {NEXT}/' source/helm/{{mesh,service,shop}}/Chart.yaml"))
        .await?;
    shell.run(&format!("helm package --version {NEXT} source/helm/{{mesh,service,shop}}")).await.map(drop)
}

/// Runs a block with `skopeo copy --all`. There is no registry, so an archive goes straight to the node, also under the tag [`NEXT`].
/// The node already has the servers' images.
pub(super) async fn copy_images(shell: &Shell, block: &str) -> anyhow::Result<()> {
    let skopeo = r#"skopeo() {
        [[ $3 == oci-archive:* ]] || return 0
        local name=${4#docker://}
        # --base-name drops the name in the archive, which has no registry. With that name, no container would start.
        ctr -n k8s.io images import --base-name "${name%:*}" --index-name "$name" "${3#oci-archive:}"
        ctr -n k8s.io images tag --force "$name" "${name%:*}:$next"
    }"#;
    shell.run(&format!("next={NEXT}\n{skopeo}\n{block}")).await.map(drop)
}

/// A block of the page, for a reader who has unpacked the next release.
pub(super) fn with_next(block: &str) -> String {
    format!("version={NEXT}\n{block}")
}
