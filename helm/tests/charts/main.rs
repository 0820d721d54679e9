//! Tests the charts' guarantees, one test for each. Many guard against mistakes that are common in other charts.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a panic in a test helper fails the test")]

mod api_server;
mod hooks;
mod image;
mod installs;
mod migrations;
mod nack;
mod names;
mod network;
mod observer;
mod order;
mod own_chart;
mod packages;
mod parents;
mod pods;
mod provisioning;
mod refused;
mod rendering;
mod rollout;
mod rules;
mod secrets;
mod server;
mod sidecar;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use charts::{Helm, Rendering, Values};
use sagamesh_testkit::install::HelmMajor;
use tokio::runtime::Runtime;

/// The oldest supported Kubernetes version, one in between, and the newest with published schemas.
const KUBERNETES: [&str; 3] = ["1.29", "1.33", "1.37"];

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// The current Helm.
fn helm() -> &'static Helm {
    static FOUND: OnceLock<Helm> = OnceLock::new();
    FOUND.get_or_init(|| RUNTIME.block_on(Helm::find(HelmMajor::Four)).unwrap())
}

/// Helm 4 and Helm 3.
fn helms() -> [&'static Helm; 2] {
    static FOUND: OnceLock<Helm> = OnceLock::new();
    [helm(), FOUND.get_or_init(|| RUNTIME.block_on(Helm::find(HelmMajor::Three)).unwrap())]
}

/// Every chart with its minimal values, and every example.
fn cases() -> Vec<(&'static str, &'static str, Values)> {
    let example = |file: &str| Values::new().file(&format!("helm/examples/{file}"));
    vec![
        ("service", "least", Values::of_a_service()),
        ("service", "subscriber", example("values-subscriber.yaml").release("loyalty")),
        ("service", "production", example("values-service-keda.yaml").release("orders")),
        ("service", "hook", example("values-service-hook.yaml").release("payments")),
        ("mesh", "least", Values::of_a_mesh()),
        ("mesh", "production", example("values-mesh-existing-nats.yaml").release("mesh")),
        ("shop", "nack", nack::values_of_the_shop()),
        ("mesh", "observer", observer::values(&observer::EVERYTHING)),
        ("shop", "trial", example("values-shop-trial.yaml")),
        ("shop", "production", example("values-shop-existing-nats.yaml")),
    ]
}

/// The cases that `cargo xtask cluster` installs. They are rendered once, and left out of the tests that render every case many
/// times.
fn installed_cases() -> [(&'static str, &'static str, Values); 2] {
    let synced = Values::new().file("examples/loyalty/helm/values/loyalty.yaml").set("image.tag=0.1.0");
    let production = Values::new().file("helm/examples/values-production.yaml");
    [
        ("service", "synced", synced.set("global.imageRegistry=registry.example.org").release("loyalty")),
        ("shop", "own NATS", production.file("helm/examples/values-monitoring.yaml")),
    ]
}

/// Renders a chart of the checkout, once for all tests that ask for the same.
fn render_once(helm: &Helm, chart: &str, values: &Values) -> Rendering {
    static RENDERED: Mutex<BTreeMap<String, Arc<OnceLock<Rendering>>>> = Mutex::new(BTreeMap::new());
    let input = format!("{helm:?} {chart} {values:?}");
    let rendering = Arc::clone(RENDERED.lock().unwrap().entry(input.clone()).or_default());
    rendering.get_or_init(|| helm.template(chart, values).unwrap_or_else(|error| panic!("{input}: {error}"))).clone()
}

/// The values for the Kubernetes version in between. Tests that need no particular one share its renderings.
fn usual(values: Values) -> Values {
    values.kubernetes(&format!("{}.0", KUBERNETES[1]))
}

/// The rendering of every case, with its title.
fn rendered() -> impl Iterator<Item = &'static (String, Rendering)> {
    static RENDERED: LazyLock<Vec<(String, Rendering)>> = LazyLock::new(|| {
        let render = |(chart, name, values)| (format!("{chart}, {name}"), render_once(helm(), chart, &usual(values)));
        cases().into_iter().chain(installed_cases()).map(render).collect()
    });
    RENDERED.iter()
}

/// Renders the chart `service` with its minimal values plus `set`.
fn service(set: &[&str]) -> Rendering {
    let values = set.iter().fold(Values::of_a_service(), |values, value| values.set(value));
    render_once(helm(), "service", &values)
}

/// Renders the chart `mesh` with its minimal values plus `set`.
fn mesh(set: &[&str]) -> Rendering {
    let values = Values::of_a_mesh().set("authorization.accounts=shared");
    render_once(helm(), "mesh", &set.iter().fold(values, |values, value| values.set(value)))
}

/// Renders the chart `mesh` below the chart `shop`, which gives it a project. Each of `set` is one value of the chart `mesh`.
fn shops_mesh(set: &[&str]) -> Rendering {
    let values = set.iter().fold(Values::of_the_shops_mesh(), |values, value| values.set(&format!("mesh.{value}")));
    render_once(helm(), "shop", &values)
}

/// The error with which Helm refuses the chart `service` with these values. Panics if it renders.
fn refusal(set: &[&str]) -> String {
    let values = set.iter().fold(Values::of_a_service(), |values, value| values.set(value));
    helm().template("service", &values).map(|rendering| rendering.text).expect_err("it was rendered")
}
