use super::*;

#[test]
fn only_the_product_is_published_and_each_package_after_its_dependencies() {
    let order = publishing_order().unwrap();
    assert_eq!(order.len(), fs::read_dir(tree::root().join("crates")).unwrap().count());
    assert!(order.iter().all(|name| name.split('-').next() == Some("sagamesh")), "{order:?}");
    let place = |name: &str| order.iter().position(|it| it == name).unwrap();
    let chain = ["sagamesh-envelope", "sagamesh-contracts", "sagamesh", "sagamesh-client", "sagamesh-meshctl"];
    assert!(chain.map(place).is_sorted(), "{order:?}");
}

/// A file of another folder is linked into the crate, and Cargo packages what the link leads to.
#[test]
fn every_file_that_a_crate_compiles_in_is_inside_it() {
    let mut checked = 0;
    for (path, code) in tree::Tree::read().unwrap().rust() {
        let Some((folder, _)) = path.split_once("/src/") else { continue };
        if !folder.starts_with("crates/") || folder.contains("/templates/") {
            continue;
        }
        let manifest = format!("{folder}/Cargo.toml");
        for (call, base) in [
            ("include_str!(\"", path),
            ("include_bytes!(\"", path),
            ("#[path = \"", path),
            ("include_dir!(\"$CARGO_MANIFEST_DIR/", &manifest),
            ("migrate!(\"", &manifest),
        ] {
            for rest in code.split(call).skip(1) {
                let file = tree::beside(base, rest.split('"').next().unwrap());
                assert!(Path::new(&file).starts_with(folder), "{path} needs {file}: link it into the crate");
                checked += 1;
            }
        }
    }
    assert!(checked > 20, "{checked}");
}
