//! Runs Helm.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use sagamesh_testkit::install::{self, HelmMajor};

use crate::object::Manifest;
use crate::paths::root;

/// One Helm program.
#[derive(Debug, Clone)]
pub struct Helm {
    program: PathBuf,
}

/// Values for a rendering: values files from the checkout, then `--set` overrides.
#[derive(Debug, Clone, Default)]
pub struct Values {
    files: Vec<PathBuf>,
    set: Vec<String>,
    texts: Vec<String>,
    release: Option<String>,
    kubernetes: Option<String>,
    api: Option<String>,
}

/// The output of `helm template`.
#[derive(Debug, Clone)]
pub struct Rendering {
    /// The text as it was printed.
    pub text: String,
    /// The text parsed into objects.
    pub manifest: Manifest,
}

impl Values {
    /// Only the chart's defaults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The minimal values that the chart `service` requires.
    #[must_use]
    pub fn of_a_service() -> Self {
        Self::new()
            .set("image.repository=shop/orders,image.tag=0.1.0")
            .set("nats.url=nats://nats:4222")
            .set("nats.existingSecret=orders-nats")
            .set("database.existingSecret=orders-database")
    }

    /// The minimal values that the chart `mesh` requires on an existing NATS. They leave the stream as `nats/` declares it.
    #[must_use]
    pub fn of_a_mesh() -> Self {
        Self::new().set("nats.url=nats://nats:4222,provisioning.streamReplicas=1,provisioning.maxBytes=-1")
    }

    /// The values with which the chart `shop` renders only its mesh, for all four services.
    #[must_use]
    pub fn of_the_shops_mesh() -> Self {
        Self::new()
            .set("orders.enabled=false,payments.enabled=false,inventory.enabled=false,mesh.provisioning.without=null")
            .set("mesh.nats.url=nats://nats:4222,mesh.provisioning.streamReplicas=1,mesh.provisioning.maxBytes=-1")
            .set("mesh.authorization.accounts=shared")
    }

    /// A values file, by its path from the root of the checkout.
    #[must_use]
    pub fn file(mut self, path: &str) -> Self {
        self.files.push(root().join(path));
        self
    }

    /// A value as `--set` takes it.
    #[must_use]
    pub fn set(mut self, value: &str) -> Self {
        self.set.push(value.to_owned());
        self
    }

    /// A value that is the text of a file, by its path from the root of the checkout.
    #[must_use]
    pub fn set_file(mut self, key: &str, path: &str) -> Self {
        self.texts.push(format!("--set-file={key}={}", root().join(path).display()));
        self
    }

    /// The name of the release, in place of `shop`.
    #[must_use]
    pub fn release(mut self, name: &str) -> Self {
        self.release = Some(name.to_owned());
        self
    }

    /// The version of Kubernetes that is rendered for, in place of Helm's own.
    #[must_use]
    pub fn kubernetes(mut self, version: &str) -> Self {
        self.kubernetes = Some(version.to_owned());
        self
    }

    /// A group and version of custom resources that the cluster knows, as `group/v1`.
    #[must_use]
    pub fn api(mut self, version: &str) -> Self {
        self.api = Some(version.to_owned());
        self
    }

    fn arguments(&self) -> Vec<String> {
        let files = self.files.iter().flat_map(|file| ["--values".to_owned(), file.display().to_string()]);
        let set = self.set.iter().flat_map(|value| ["--set".to_owned(), value.clone()]);
        let version = self.kubernetes.iter().flat_map(|version| ["--kube-version".to_owned(), version.clone()]);
        files.chain(set).chain(self.texts.clone()).chain(version).collect()
    }
}

impl Helm {
    /// Finds this major version of Helm, installing it if necessary.
    ///
    /// # Errors
    /// If Helm cannot be installed; the message names the remedy.
    pub async fn find(major: HelmMajor) -> Result<Self, String> {
        let program = install::helm(major).await.map_err(|error| error.to_string())?;
        Ok(Self { program })
    }

    /// Renders a chart of `helm/`, or one elsewhere by its whole path, as the release `shop`.
    ///
    /// # Errors
    /// Helm's output, if it fails.
    pub fn template(&self, chart: &str, values: &Values) -> Result<Rendering, String> {
        let chart = root().join("helm").join(chart);
        let mut helm = self.command();
        helm.arg("template").arg(values.release.as_deref().unwrap_or("shop")).arg(chart).args(values.arguments());
        helm.args(values.api.iter().flat_map(|version| ["--api-versions", version]));
        let text = succeeded(&mut helm)?;
        let manifest = Manifest::parse(&text).map_err(|error| format!("{error} in:\n{text}"))?;
        Ok(Rendering { text, manifest })
    }

    /// The notes that `helm install` prints for a chart of `helm/`. Helm 3 needs a cluster for this.
    ///
    /// # Errors
    /// Helm's output, if it fails.
    pub fn notes(&self, chart: &str, values: &Values) -> Result<String, String> {
        let mut helm = self.command();
        helm.args(["install", "--dry-run=client", values.release.as_deref().unwrap_or("shop")]);
        let output = succeeded(helm.arg(root().join("helm").join(chart)).args(values.arguments()))?;
        output.rsplit_once("NOTES:\n").map(|(_, notes)| notes.to_owned()).ok_or(output)
    }

    /// Lints a chart of `helm/`, treating warnings as errors.
    ///
    /// # Errors
    /// The linter's findings.
    pub fn lint(&self, chart: &str, values: &Values) -> Result<String, String> {
        let mut helm = self.command();
        helm.args(["lint", "--strict"]).arg(root().join("helm").join(chart));
        succeeded(helm.args(values.arguments()))
    }

    /// Packs a chart into a file of `directory` and returns its path.
    ///
    /// # Errors
    /// Helm's output, if it fails.
    pub fn package(&self, chart: &Path, directory: &Path) -> Result<PathBuf, String> {
        let output = succeeded(self.command().arg("package").arg(chart).arg("--destination").arg(directory))?;
        let path = output.trim().rsplit(": ").next().unwrap_or_default();
        Ok(PathBuf::from(path))
    }

    /// Runs any other Helm command.
    ///
    /// # Errors
    /// Helm's output, if it fails.
    pub fn run(&self, arguments: &[&str], directory: &Path) -> Result<String, String> {
        succeeded(self.command().args(arguments).current_dir(directory))
    }

    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        // Ignore the user's plugins, repositories and cluster.
        for variable in ["HELM_PLUGINS", "HELM_REPOSITORY_CONFIG", "HELM_REPOSITORY_CACHE", "KUBECONFIG"] {
            command.env(variable, "/dev/null");
        }
        command
    }
}

fn succeeded(command: &mut Command) -> Result<String, String> {
    let Output { status, stdout, stderr } =
        command.output().map_err(|error| format!("{command:?} cannot be run: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if status.success() { Ok(text(&stdout)) } else { Err(format!("{}{}", text(&stdout), text(&stderr))) }
}
