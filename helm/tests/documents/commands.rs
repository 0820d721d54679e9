//! Every command of Helm and Kubernetes that a page shows is one that these programs take, with the files that it names.
//! There is no cluster behind them: what is well-formed fails for want of one, and for nothing else.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use charts::{commands, read, root};
use serde_json::json;
use testkit::install::{self, HelmMajor};

/// Nobody listens there.
const NOBODY: &str = "http://127.0.0.1:1";

fn pages() -> Vec<String> {
    let runbooks = fs::read_dir(root().join("docs/runbooks")).unwrap();
    let runbooks = runbooks.map(|file| format!("docs/runbooks/{}", file.unwrap().file_name().to_str().unwrap()));
    let pages = ["docs/install.md", "docs/operate.md", "docs/security.md", "helm/UPGRADING.md", "README.md"];
    pages.map(str::to_owned).into_iter().chain(runbooks).collect()
}

/// The directory in which a reader of `docs/install.md` is: the checkout, with the files that they have made.
fn checkout(directory: &Path) {
    for folder in ["examples", "helm", "nats"] {
        symlink(root().join(folder), directory.join(folder)).unwrap();
    }
    fs::create_dir_all(directory.join("travel/helm/values")).unwrap();
    for service in ["trips", "flights"] {
        let values = directory.join(format!("travel/helm/values/{service}.yaml"));
        symlink(root().join("examples/loyalty/helm/values/loyalty.yaml"), values).unwrap();
    }
    fs::create_dir(directory.join("sites")).unwrap();
    fs::write(directory.join("sites/site-two.nk"), "SU\n").unwrap();
    let key = "UAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
    let keys = json!({ "authorization": { "publicKeys": { "orders": [key] } } });
    fs::write(directory.join("keys.json"), keys.to_string()).unwrap();
}

/// Whether a command asks for charts that others keep, or takes ours to a registry. Without a way there it fails, and only its options
/// can be held to anything.
fn goes_elsewhere(command: &[String]) -> bool {
    let hosts = ["https://", "oci://"];
    command.iter().any(|word| hosts.iter().any(|host| word.starts_with(host)))
}

#[tokio::test]
async fn every_command_is_one_that_helm_and_kubectl_take() {
    let helms = [install::helm(HelmMajor::Four).await.unwrap(), install::helm(HelmMajor::Three).await.unwrap()];
    let kubectl = [install::kubectl().await.unwrap()];
    let directory = charts::scratch().unwrap();
    checkout(directory.path());
    let mut tried = 0;
    for page in pages() {
        for command in commands(&read(&page).unwrap()) {
            let (programs, more): (&[_], &[&str]) = match command[0].as_str() {
                "helm" if command[1] == "install" => (&helms, &["--dry-run=client"]),
                "helm" => (&helms, &[]),
                "kubectl" if command.iter().any(|word| word == "create") => (&kubectl, &["--dry-run=client"]),
                "kubectl" => (&kubectl, &["--server", NOBODY]),
                _ => continue,
            };
            for program in programs {
                let mut run = Command::new(program);
                // What follows `--` is for a program in a pod.
                run.args(command[1..].iter().take_while(|word| *word != "--")).args(more);
                run.args(command.iter().skip_while(|word| *word != "--")).current_dir(directory.path());
                run.env("KUBECONFIG", "/dev/null").env("HELM_KUBEAPISERVER", NOBODY);
                run.env("HELM_REPOSITORY_CONFIG", directory.path().join("repositories.yaml"));
                let output = run.output().unwrap();
                let said = String::from_utf8_lossy(&output.stderr);
                let for_want_of_a_cluster = said.contains("refused") || said.contains("unreachable");
                let for_want_of_a_way = goes_elsewhere(&command) && !said.contains("unknown");
                let is_taken = output.status.success() || for_want_of_a_cluster || for_want_of_a_way;
                assert!(is_taken, "{page}: {}: {said}", command.join(" "));
                tried += 1;
            }
        }
    }
    assert!(tried > 30, "{tried}");
}
