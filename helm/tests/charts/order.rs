//! Tests that the docs and the charts' notes explain the order of installation.

use charts::{Values, read, read_install_pages};

use super::helm;

#[test]
fn service_notes_list_prerequisites_and_point_to_the_logs() {
    let notes = helm().notes("service", &Values::of_a_service().release("orders")).unwrap();
    let needs = ["NATS, the database with its roles, Secrets", "the stream and consumer that the chart mesh applies"];
    assert!(needs.iter().all(|words| notes.contains(words)), "{notes}");
    assert!(notes.contains("logs deployment/orders --all-containers"), "{notes}");
    assert!(notes.contains("exit code 3"), "{notes}");
    assert!(notes.contains("docs/runbooks/README.md#from-your-machine"), "{notes}");
    assert!(read("docs/runbooks/README.md").unwrap().contains("\n## From your machine\n"));
    let without = helm().notes("service", &Values::of_a_service().set("database.enabled=false")).unwrap();
    assert!(!without.contains("roles"), "{without}");
}

#[test]
fn mesh_notes_explain_what_services_wait_for() {
    let notes = |set: &str| helm().notes("mesh", &Values::of_a_mesh().set(set)).unwrap();
    assert!(notes("provisioning.mode=job").contains("The services come next"));
    assert!(notes("provisioning.mode=none").contains("Nothing was applied, and services wait until it is"));
    let shop = Values::new().file("helm/examples/values-shop-existing-nats.yaml").set("mesh.enabled=false");
    let shop = helm().notes("shop", &shop).unwrap();
    assert!(shop.contains("Create them with `meshctl streams apply`"), "{shop}");
}

/// Each step uses only resources that an earlier step created.
#[test]
fn the_pages_install_in_the_order_that_works() {
    let script = charts::blocks(&read_install_pages().unwrap(), "sh").concat();
    let steps = [
        "skopeo copy",
        "meshctl secrets create keys --project travel",
        "helm install mesh",
        "helm install $service",
        "meshctl secrets admit keys",
        "helm install reports",
        "meshctl secrets create keys --project source",
        "values-production.yaml",
    ];
    let places: Vec<Option<usize>> = steps.iter().map(|step| script.find(step)).collect();
    assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{places:?}");
}
