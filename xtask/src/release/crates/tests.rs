use serde_json::Value;

use super::*;

#[test]
fn packages_are_renamed_and_their_targets_are_not() {
    let workspace = testkit::scratch::dir("crates").unwrap();
    stage(workspace.path()).unwrap();
    let mut cargo = tree::cargo(&["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let metadata: Value = tree::output(cargo.current_dir(workspace.path())).unwrap().parse().unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let named = |name: &str| packages.iter().find(|package| package["name"] == name).expect(name);

    assert_eq!(named("sagamesh")["targets"][0]["name"], "mesh");
    let documented = named("sagamesh")["metadata"]["docs"]["rs"]["features"].as_array().unwrap();
    assert!(documented.contains(&"testing".into()) && !documented.contains(&"prepare-queries".into()));
    assert_eq!(named("sagamesh-contracts-derive")["targets"][0]["name"], "contracts_derive");
    let programs = named("sagamesh-meshctl")["targets"].as_array().unwrap().iter().filter(|it| it["kind"][0] == "bin");
    assert_eq!(programs.map(|program| &program["name"]).collect::<Vec<_>>(), ["meshctl"]);
    let dependencies = packages.iter().flat_map(|package| package["dependencies"].as_array().unwrap());
    for ours in dependencies.filter(|dependency| dependency["path"].is_string()) {
        assert_eq!(ours["req"], format!("={VERSION}"), "{ours}");
        assert_eq!(named(ours["name"].as_str().unwrap())["publish"], Value::Null, "null allows any registry");
    }

    let order = Manifests::renamed().unwrap().publishing_order();
    assert_eq!(order.len(), packages.len());
    for (place, name) in order.iter().enumerate() {
        for ours in named(name)["dependencies"].as_array().unwrap().iter().filter(|it| it["path"].is_string()) {
            assert!(order[..place].iter().any(|earlier| ours["name"] == **earlier), "{name} comes before {ours}");
        }
    }
}

#[test]
fn every_file_that_a_crate_compiles_in_is_inside_it() {
    let workspace = testkit::scratch::dir("crates").unwrap();
    stage(workspace.path()).unwrap();
    let (tracked, mut checked) = (tree::tracked().unwrap(), 0);
    for folder in Manifests::renamed().unwrap().members.keys() {
        let is_code = |path: &&String| path.starts_with(&format!("{folder}/src/")) && !tree::is_test(path);
        for path in tracked.iter().filter(is_code) {
            let text = fs::read_to_string(workspace.path().join(path)).unwrap();
            let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap();
            let manifest = format!("{folder}/Cargo.toml");
            for (call, base) in [
                ("include_str!(\"", path),
                ("include_bytes!(\"", path),
                ("include_dir!(\"$CARGO_MANIFEST_DIR/", &manifest),
                ("migrate!(\"", &manifest),
            ] {
                for rest in code.split(call).skip(1) {
                    let file = tree::beside(base, rest.split('"').next().unwrap());
                    let is_inside = Path::new(&file).starts_with(folder) && workspace.path().join(&file).exists();
                    assert!(is_inside, "{path} needs {file}: add it to EMBEDDED");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 20, "{checked}");
}
