//! Reads the contracts of one commit of a git repository.

use std::path::Path;

use anyhow::Context;
use cli_base::outcome::Failure;
use project::contracts::files::ContractFiles;
use tokio::process::Command;

/// `address` is `URL[#REF[:FOLDER]]`. A relative URL begins at `base`.
pub(super) async fn read(address: &str, base: &Path) -> anyhow::Result<ContractFiles> {
    if address.starts_with("nats://") || address.starts_with("tls://") {
        return Err(Failure::usage("to pull from a mesh, name it with --nats-url"));
    }
    let (url, fragment) = address.split_once('#').unwrap_or((address, ""));
    let (reference, folder) = fragment.split_once(':').unwrap_or((fragment, ""));
    let reference = if reference.is_empty() { "HEAD" } else { reference };
    let checkout = tempfile::tempdir()?;
    let shown = without_secret(address);
    let steps: [&[&str]; 3] = [
        &["init", "--quiet", "--template="],
        &["fetch", "--quiet", "--depth=1", "--", url, reference],
        // A symbolic link could get a file of this machine copied, and then committed.
        &["-c", "core.symlinks=false", "reset", "--quiet", "--hard", "FETCH_HEAD"],
    ];
    for arguments in steps {
        let mut git = Command::new("git");
        // In a git hook, these variables name the user's own repository.
        git.env("GIT_DIR", checkout.path().join(".git")).env("GIT_WORK_TREE", checkout.path());
        git.env_remove("GIT_INDEX_FILE").args(arguments).current_dir(base).kill_on_drop(true);
        let output = git.output().await.context("cannot run git")?;
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr).replace(url, &without_secret(url));
            return Err(Failure::unreachable(format!("cannot fetch {shown}: {}", why.trim_end())));
        }
    }
    let files = ContractFiles::of_team(&checkout.path().join(folder))
        .with_context(|| format!("cannot read the contracts of {shown} (URL#REF:FOLDER selects a folder)"))?;
    if !files.path.canonicalize()?.starts_with(checkout.path().canonicalize()?) {
        return Err(Failure::usage(format!("the contracts folder of {shown} is outside its repository")));
    }
    Ok(files)
}

/// Removes the user and the password from an HTTP address. Either may be a token.
pub(super) fn without_secret(address: &str) -> String {
    let Some((scheme, rest)) = address.split_once("://").filter(|(scheme, _)| scheme.starts_with("http")) else {
        return address.to_owned();
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let host = authority.rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[host..])
}

#[cfg(test)]
mod tests {
    use super::without_secret;

    #[test]
    fn an_address_loses_its_secret_and_nothing_else() {
        let mut random = fastrand::Rng::with_seed(90);
        for length in 0..100 {
            let secret: String = (0..length).map(|_| random.choice(['a', ':', '@', '%', 'é']).unwrap()).collect();
            assert_eq!(without_secret(&format!("https://{secret}@example.org/a@b#c")), "https://example.org/a@b#c");
        }
        assert_eq!(without_secret("ssh://git@example.org/shop"), "ssh://git@example.org/shop");
    }
}
