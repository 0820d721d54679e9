//! Tests `init` and `new` in TypeScript and Python, without installing anything. The program `scaffold` runs what they write.

use std::fs;
use std::path::Path;

use rig::{Project, checkout, library};
use serde_json::Value;

use super::described::files;
use crate::suite::language::succeeds;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Compares the unpacked wheel in the working directory with the library in the folder that it is given.
const CHECK_WHEEL: &str = r#"
import base64, hashlib, importlib.metadata, pathlib, sys, tomllib
source = pathlib.Path(sys.argv[1])
project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
[wheel] = importlib.metadata.distributions(path=["."])
extras = [f'{it} ; extra == "{extra}"' for extra, all in project["optional-dependencies"].items() for it in all]
assert sorted(wheel.requires) == sorted(project["dependencies"] + extras), wheel.requires
assert (wheel.name, wheel.version) == (project["name"], project["version"])
assert [(it.group, it.value) for it in wheel.entry_points] == [("pytest11", "sagamesh.testing.plugin")]
for file in (it for it in wheel.files if it.name != "RECORD"):
    digest = base64.urlsafe_b64encode(hashlib.sha256(file.read_binary()).digest())
    assert file.hash.value == digest.decode().rstrip("="), file
modules = {str(it.relative_to(source / "src")) for it in (source / "src").rglob("*.py")}
assert modules | {"sagamesh/py.typed"} == {str(it) for it in wheel.files if it.parts[0] == "sagamesh"}
"#;

#[tokio::test]
async fn a_package_gets_its_library_from_the_files_of_a_release_and_never_by_name() {
    let project = Project::without_cargo();
    let wheel = format!("sagamesh-{VERSION}-py3-none-any.whl");
    project.write(&format!("release/{wheel}"), "packed");
    project.expect(0, "init a --language python --mesh release --no-sync").await;
    assert_eq!(project.read(&format!("a/vendor/{wheel}")), "packed");
    assert_eq!(project.read("a/requirements.txt").lines().next(), Some(&*format!("./vendor/{wheel}")));
    assert!(project.read("a/.gitattributes").contains("/generated/** linguist-generated"));
    project.expect(2, "init b --language typescript --mesh release --no-sync").await;
    assert!(!project.root.join("b").exists());
}

/// Python's own modules read the wheel here, and tar the package for npm.
#[tokio::test]
async fn the_library_is_one_ordinary_package_with_the_same_bytes_every_time() {
    let project = Project::without_cargo();
    for language in ["python", "typescript"] {
        let mut copies = Vec::new();
        for folder in [language.to_owned(), format!("other/{language}")] {
            project.expect(0, &format!("init {folder} --language {language} --no-sync")).await;
            copies.push(Vec::from_iter(files(&project.root.join(folder).join("vendor")).into_values()));
        }
        assert!(copies[0].len() == 1 && copies[0] == copies[1], "{language}");
    }

    let site = library::unpack(&project.root.join("python"));
    succeeds(
        &project,
        &site,
        &format!("python3 - '{}' <<'END'\n{CHECK_WHEEL}END", checkout("libraries/python").display()),
    )
    .await;

    assert!(project.read("typescript/package.json").contains(&format!("\"file:vendor/sagamesh-{VERSION}.tgz\"")));
    let package = library::unpack(&project.root.join("typescript")).join("sagamesh");
    let read = |folder: &Path| fs::read_to_string(folder.join("package.json")).unwrap().parse::<Value>().unwrap();
    let source = read(&checkout("libraries/typescript"));
    let packed = read(&package);
    assert!(packed["devDependencies"].is_null() && packed["peerDependencies"] == source["peerDependencies"]);
    for entry_point in source["exports"].as_object().unwrap().keys() {
        for condition in ["require", "default"] {
            let script = package.join(packed["exports"][entry_point][condition].as_str().unwrap());
            assert!(script.is_file() && script.with_extension("d.ts").is_file(), "{}", script.display());
        }
    }
    for (path, bytes) in files(&package) {
        let name = path.to_str().unwrap();
        assert!(!name.ends_with(".ts") || name.ends_with(".d.ts"), "{name} is a source");
        assert!(
            !name.ends_with(".js") || !String::from_utf8(bytes).unwrap().contains(".ts\""),
            "{name} imports a source"
        );
    }
}

#[tokio::test]
async fn new_keeps_how_a_file_is_saved_and_changes_nothing_when_it_refuses() {
    for (language, file, call) in
        [("typescript", "cars.ts", "if (sagamesh.isMain("), ("python", "services/cars.py", "if __name__")]
    {
        let project = Project::without_cargo();
        let mesh = checkout("").display().to_string();
        project.expect(0, &format!("init . --language {language} --service trips --mesh {mesh} --no-sync")).await;
        project.expect(0, "new service cars --no-sync").await;
        project.write(file, &format!("\u{feff}{}", project.read(file).replace('\n', "\r\n")));
        project.expect(0, "new event CarBooked --service cars --no-sync").await;
        project.expect(0, "new subscriber note --service cars --on rooms.car_booked --key code --no-sync").await;
        let code = project.read(file);
        assert!(code.starts_with('\u{feff}') && !code.replace("\r\n", "").contains('\n'), "{code:?}");
        let (before, after) = code.split_once(call).unwrap();
        assert!(before.contains("CarBooked as RoomsCarBooked") && !after.contains("subscriber"), "{code}");

        let before = files(&project.root);
        for (line, problem) in [
            ("event car-booked --service trips", "has a `CarBooked` already"),
            ("event Field --service cars", "has a meaning in the generated code"),
            ("event Moved --service cars --key a-b", "cannot name a key"),
            ("subscriber other --service cars --on Nothing", "has no event `Nothing`"),
            ("service bikes --no-database", "is for Rust"),
            ("service bikes --mesh .", "names Sagamesh already"),
        ] {
            let refusal = project.expect(2, &format!("new {line} --no-sync")).await.err;
            assert!(refusal.contains(problem) && files(&project.root) == before, "{language}, {line}: {refusal}");
        }
    }
}

#[tokio::test]
async fn env_files_stay_out_of_git_and_of_images_in_every_language() {
    let project = Project::without_cargo();
    let mesh = checkout("").display().to_string();
    for language in ["rust", "typescript", "python"] {
        project.expect(0, &format!("init {language} --language {language} --mesh {mesh} --no-sync")).await;
        for file in [".gitignore", ".dockerignore"] {
            let patterns = project.read(&format!("{language}/{file}"));
            assert!(patterns.contains("**/.env\n**/.env.*\n"), "{language}/{file}: {patterns}");
        }
    }
}

#[tokio::test]
async fn new_follows_a_package_that_has_moved_into_src() {
    let project = Project::without_cargo();
    project.expect(0, "init . --language python --service trips --no-sync").await;
    std::fs::create_dir_all(project.root.join("src/travel")).unwrap();
    for moved in ["events.py", "services"] {
        std::fs::rename(project.root.join(moved), project.root.join("src/travel").join(moved)).unwrap();
    }
    let refusal = project.expect(2, "new event Moved --service trips --no-sync").await.err;
    assert!(refusal.contains("the module services.trips is neither"), "{refusal}");

    project.write("mesh.toml", &project.read("mesh.toml").replace("\"services.", "\"travel.services."));
    project.expect(0, "new subscriber note --service trips --on rooms.booked --key code --no-sync").await;
    assert!(project.read("src/travel/services/trips.py").contains("from generated.events import Booked"));
    assert!(project.read("tests/test_trips_note.py").contains("from travel.services.trips import service"));

    project.expect(0, "new service cars --on rooms.booked --key code --no-sync").await;
    let code = project.read("src/travel/services/cars.py");
    for text in ["from travel import events", "from travel.events import NoteTaken", "src/travel/services/cars.sql"] {
        assert!(code.contains(text), "{text}: {code}");
    }
    assert!(project.read("mesh.toml").contains(r#""-m", "travel.services.cars""#));
    assert!(project.read("src/travel/events.py").contains("class NoteTaken"));
}
