//! Checks that every `helm` and `kubectl` command in the docs is valid and names files that exist. There is no cluster, so a
//! valid command may fail only for lack of one.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use charts::{INSTALL_PAGES, commands, read, root};
use sagamesh_testkit::install::{self, HelmMajor};

/// An address where no server listens.
const NO_SERVER: &str = "http://127.0.0.1:1";

fn pages() -> Vec<String> {
    let pages = [
        "docs/another-site.md",
        "docs/operate.md",
        "docs/runbooks/README.md",
        "docs/security.md",
        "helm/UPGRADING.md",
        "README.md",
    ];
    INSTALL_PAGES.into_iter().chain(pages).map(str::to_owned).collect()
}

/// Sets up the working directory of a reader: a release's charts and sources, a checkout's folders, and the files that they have created.
fn prepare(directory: &Path, helm: &Path) {
    for folder in ["examples", "helm", "nats"] {
        symlink(root().join(folder), directory.join(folder)).unwrap();
    }
    symlink(root(), directory.join("source")).unwrap();
    let charts = ["mesh", "service", "shop"].map(|chart| root().join("helm").join(chart));
    let packaged = Command::new(helm).arg("package").args(charts).current_dir(directory).output().unwrap();
    assert!(packaged.status.success(), "{packaged:?}");
    for (project, service) in [("travel", "trips"), ("travel", "flights"), ("travel", "hotels"), ("reports", "reports")]
    {
        let folder = directory.join(project).join("helm/values");
        fs::create_dir_all(&folder).unwrap();
        let values = root().join("examples/polyglot/helm/values/members.yaml");
        symlink(values, folder.join(format!("{service}.yaml"))).unwrap();
    }
    fs::write(directory.join("travel/helm/production.yaml"), "global: { imageRegistry: registry.example.org }\n")
        .unwrap();
    fs::create_dir(directory.join("sites")).unwrap();
    fs::write(directory.join("sites/site-two.nk"), "SU\n").unwrap();
}

/// Whether a command fetches third-party charts or pushes ours to a registry. Offline it fails, so only its options can be
/// checked.
fn needs_network(command: &[String]) -> bool {
    let hosts = ["https://", "oci://"];
    command.iter().any(|word| hosts.iter().any(|host| word.starts_with(host)))
}

#[tokio::test]
async fn helm_and_kubectl_accept_every_documented_command() {
    let helms = [install::helm(HelmMajor::Four).await.unwrap(), install::helm(HelmMajor::Three).await.unwrap()];
    let kubectl = [install::kubectl().await.unwrap()];
    let directory = charts::scratch().unwrap();
    prepare(directory.path(), &helms[0]);
    let mut tried = 0;
    for page in pages() {
        for command in commands(&read(&page).unwrap().replace("$version", env!("CARGO_PKG_VERSION"))) {
            let (programs, more): (&[_], &[&str]) = match command[0].as_str() {
                "helm" if command[1] == "install" => (&helms, &["--dry-run=client"]),
                "helm" => (&helms, &[]),
                "kubectl" if command.iter().any(|word| word == "create") => (&kubectl, &["--dry-run=client"]),
                "kubectl" => (&kubectl, &["--server", NO_SERVER]),
                _ => continue,
            };
            for program in programs {
                let mut run = Command::new(program);
                // The arguments after `--` are for a program in a pod.
                run.args(command[1..].iter().take_while(|word| *word != "--")).args(more);
                run.args(command.iter().skip_while(|word| *word != "--")).current_dir(directory.path());
                run.env("KUBECONFIG", "/dev/null").env("HELM_KUBEAPISERVER", NO_SERVER);
                run.env("HELM_REPOSITORY_CONFIG", directory.path().join("repositories.yaml"));
                let output = run.output().unwrap();
                let stderr = String::from_utf8_lossy(&output.stderr);
                let lacks_cluster = stderr.contains("refused") || stderr.contains("unreachable");
                let lacks_network = needs_network(&command) && !stderr.contains("unknown");
                let is_accepted = output.status.success() || lacks_cluster || lacks_network;
                assert!(is_accepted, "{page}: {}: {stderr}", command.join(" "));
                tried += 1;
            }
        }
    }
    assert!(tried > 30, "{tried}");
}
